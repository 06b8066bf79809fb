"""Tables and indexes that are not kept well, and what the doctor costs beside full ones."""

import psycopg
import pytest
from psycopg.types.json import Jsonb

from tests.admin.cli.doctor.conftest import advice, found
from tests.conftest import Connect, Connection
from tests.support import pages

ROWS = 100_000
OFF = "warning: autovacuum is switched off for it"
PAGES = 1500
"""What full tables may cost beyond empty ones: a thousand entries of each index for each queue."""

FILL = {
    "due": """
        insert into rdq.due (task_id, queue, due_at, life, has_history)
        select gen_random_uuid(), 'q', clock_timestamp() + n * interval '1 second', 0, n <= 50
        from generate_series(1, %s) n
        """,
    "dead": """
        insert into rdq.dead (task_id, queue, handler, life, dead_at, reason, fingerprint)
        select gen_random_uuid(), 'q', 'h', 0, clock_timestamp(), 'PERMANENT', 'f'
        from generate_series(1, %s) n
        """,
    "attempt": """
        insert into rdq.attempt (task_id, attempt_no, life, queue, outcome, started_at, finished_at)
        select gen_random_uuid(), 1, 0, 'q', 'SUCCEEDED', clock_timestamp(), clock_timestamp()
        from generate_series(1, %s) n
        """,
}


def fill(db: Connection, table: str, rows: int = ROWS) -> None:
    """Write rows straight into a table."""
    db.execute(FILL[table].encode(), [rows])


def flush(db: Connection) -> None:
    """Let the server know what this session has counted."""
    db.execute("select pg_stat_force_next_flush()")
    db.execute("select 1")


@pytest.fixture
def unkept(db: Connection) -> Connection:
    """The tables are cleaned up and counted by nobody but the test, and the doctor knows it."""
    pages.stop_autovacuum(db)
    for table in FILL:
        db.execute(f"vacuum (analyze) rdq.{table}".encode())
    return db


def test_removed_rows_that_nobody_cleans_up_are_found(db: Connection) -> None:
    db.execute("alter table rdq.due set (autovacuum_enabled = off)")
    fill(db, "due", ROWS + 1)
    db.execute("delete from rdq.due where ctid <> (select min(ctid) from rdq.due)")
    flush(db)
    assert found(db)["table rdq.due"] == OFF, "a hundred thousand may wait"
    db.execute("delete from rdq.due")
    flush(db)
    assert found(db)["table rdq.due"].splitlines() == [
        "warning: 100001 removed rows wait to be cleaned up, it was never done",
        OFF,
    ]
    db.execute(advice(db, "table rdq.due").encode())
    assert found(db)["table rdq.due"] == OFF


def test_removed_rows_of_a_moment_ago_are_not_found(unkept: Connection) -> None:
    fill(unkept, "due", 2 * ROWS)
    unkept.execute("delete from rdq.due")
    flush(unkept)
    assert found(unkept)["table rdq.due"] == OFF, "it was vacuumed a moment ago"


def test_an_index_that_is_not_valid_is_found(db: Connection) -> None:
    subject = "index rdq.twice"
    fill(db, "due", 2)
    with pytest.raises(psycopg.errors.UniqueViolation):
        db.execute("create unique index concurrently twice on rdq.due (queue)")
    assert found(db)[subject] == (
        "error: it is not valid, so nothing uses it: creating or rebuilding it failed"
    )
    with pytest.raises(psycopg.errors.UniqueViolation):
        db.execute(advice(db, subject).encode())  # leaves a copy behind
    db.execute("delete from rdq.due where ctid = (select min(ctid) from rdq.due)")
    for each in (subject, f"{subject}_ccnew"):
        db.execute(advice(db, each).encode())
        assert each not in found(db)
    indexes = "select indexname from pg_indexes where indexname ~ '^twice'"
    assert db.execute(indexes).fetchall() == [("twice",)]


def bloated(db: Connection, least_bytes: int) -> set[str]:
    """Return what is four times as large as it need be, of more than so many bytes."""
    rows = db.execute("select subject from rdq._doctor_bloat(%s)", [least_bytes])
    return {subject for (subject,) in rows}


def test_what_takes_four_times_its_size_is_found_but_nothing_small(unkept: Connection) -> None:
    db = unkept
    for table in FILL:
        fill(db, table, 30_000)
    flush(db)
    assert bloated(db, 100_000) == set(), "before statistics"
    db.execute("vacuum (analyze) rdq.due, rdq.dead, rdq.attempt")
    assert bloated(db, 100_000) == set(), "full tables"
    db.execute("delete from rdq.due where task_id > '10000000-0000-0000-0000-000000000000'")
    db.execute("vacuum (analyze) rdq.due")
    expected = {"table rdq.due", "index rdq.due_pkey", "index rdq.due_by_time"}
    assert bloated(db, 100_000) == expected
    assert not any("it takes" in words for words in found(db).values()), "of a few megabytes"
    for (statement,) in db.execute(
        "select advice from rdq._doctor_bloat(100000) order by subject"
    ).fetchall():
        db.execute(statement.encode())
    assert bloated(db, 100_000) == set()


@pytest.mark.parametrize("size", [1, 100, 3000, 50_000])
def test_tables_as_rdq_fills_them_are_not_taken_for_bloated(db: Connection, size: int) -> None:
    db.execute("select rdq.create_queue('q')")
    error = {"type": "E", "class": "PERMANENT", "stack": "s" * size}
    task = {"handler": "h", "payload": "x" * size, "error": error}
    tasks = [task] * (2000 if size < 10_000 else 100)
    db.execute("select count(*) from rdq.submit_many('q', %s)", [Jsonb(tasks)])
    db.execute("analyze")
    assert bloated(db, 16_384) == set()


def test_the_doctor_reads_little_beside_full_tables(unkept: Connection, connect: Connect) -> None:
    db = unkept
    # Statistics that know one queue, and many to look at: each way that is not by index costs.
    db.execute("select rdq.create_queue('q' || nullif(n, 0)) from generate_series(1, 30) n")
    db.execute("select rdq.create_queue('q')")
    without_rows = touched(db, connect())
    for table in FILL:
        fill(db, table, 2 * ROWS)
    costs = {"no statistics": touched(db, connect())}
    db.execute("analyze rdq.due, rdq.dead, rdq.attempt")
    costs["full tables"] = touched(db, connect())
    db.execute("update rdq.due set due_at = due_at - interval '1 year'")
    db.execute("vacuum rdq.due")
    costs["all due"] = touched(db, connect())
    assert all(cost < without_rows + PAGES for cost in costs.values()), costs
    [(size,)] = db.execute("select min(relpages) from pg_class where relname = any (%s)", [[*FILL]])
    assert size > PAGES, "reading one of the tables would be noticed"


def submit_to_lanes(db: Connection, lanes: range, each: int) -> None:
    """Submit tasks to numbered lanes of the queue q."""
    tasks = [{"handler": "h", "payload": "x", "lane": str(lane)} for lane in lanes] * each
    db.execute("select count(*) from rdq.submit_many('q', %s)", [Jsonb(tasks)])


def test_the_doctor_reads_no_more_beside_more_lanes(unkept: Connection, connect: Connect) -> None:
    db = unkept
    db.execute("""select rdq.create_queue('q', '{"lane_order": "strict", "breaker": {}}')""")
    costs = []
    for lanes in (range(1000), range(1000, 10_000)):
        submit_to_lanes(db, range(1), len(lanes))
        submit_to_lanes(db, lanes, 1)
        db.execute("update rdq.due set due_at = due_at - interval '1 hour'")
        db.execute("update rdq.turn set at = at - interval '1 hour'")
        for statistics in ("false", "true"):
            db.execute(f"vacuum (analyze {statistics}) rdq.due, rdq.turn".encode())
            costs.append(touched(db, connect()))
    assert max(costs) < 1.3 * min(costs), costs


def test_turns_and_gates_are_bloated_only_beyond_their_fillfactor(db: Connection) -> None:
    db.execute(
        "insert into rdq.gate (lane_id, queue)"
        " select md5(n::text)::uuid, 'q' from generate_series(1, 10000) n"
    )
    db.execute("insert into rdq.turn (lane_id, at, queue) select lane_id, now(), 'q' from rdq.gate")
    tables = {"table rdq.turn", "table rdq.gate"}
    for sixteenths_left, expected in (("6", set()), ("1", tables)):
        db.execute("delete from rdq.turn where lane_id::text >= %s", [sixteenths_left])
        db.execute("delete from rdq.gate where lane_id::text >= %s", [sixteenths_left])
        flush(db)
        db.execute("vacuum (analyze) rdq.turn, rdq.gate")
        assert bloated(db, 100_000) & tables == expected


def touched(filler: Connection, session: Connection) -> int:
    """Return how many pages of rdq's tables the doctor touches in the session."""
    flush(filler)
    with pages.counted(session) as count:
        found(session)
    return count.pages
