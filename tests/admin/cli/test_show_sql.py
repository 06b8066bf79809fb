"""The output of --show-sql can be pasted into psql, for every command."""

import json
import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from uuid import UUID

import psycopg
import pytest
from psycopg.types.json import Jsonb

from rdq_admin.operations.show_sql import LONGEST_LITERAL, pasteable
from rdq_admin.operations.statements import NULL, Statement
from tests.admin.cli.conftest import Rdq, Warm
from tests.conftest import Connection
from tests.support.command_tree import ASKING
from tests.support.dead_letters import Dead
from tests.support.documents import paste
from tests.support.pool import Pool
from tests.support.warm import rows_of

Scene = dict[str, object]
Recording = tuple[Scene, object]
Rewind = Callable[[], None]

EDIT = ["--payload", "a\n\x1b[1m%s'\\", "--content-type", "text/plain", "--header", "a=b"]
LANE = "o'hara\x1b[1m%s"
# The arguments and the exit status for each command.
CALLS: dict[str, tuple[list[str], int]] = {
    "queue list": ([], 0),
    "queue show": (["payments"], 0),
    "queue create": (["new", "max_attempts=3", "backoff_base='10 seconds'"], 0),
    "queue alter": (["payments", "lease=5 minutes", "ladder=[1, 60]"], 0),
    "queue pause": (["payments", "--reason", "it's down"], 0),
    "queue resume": (["payments", "--actor", "o'hara"], 0),
    "queue drop": (["empty"], 0),
    "queue drop-policy": (["payments", "refund"], 4),
    "reset": (["{database}", "--yes"], 0),
    "lane list": (["--queue", "orders", "--blocked"], 0),
    "lane show": (["orders", LANE], 0),
    "lane set": (["orders", LANE, "--reset"], 0),
    "lane pause": (["orders", LANE, "--until", "2h"], 0),
    "lane resume": (["orders", LANE], 0),
    "lane redrive": (["orders", LANE, "--yes", "--out-of-order"], 0),
    "lane cancel": (["orders", LANE, "--yes"], 4),
    "dlq regroup": (["--queue", "payments"], 0),
    "dlq skip": (["{head}"], 0),
    "dlq list": (["--queue", "payments", "--error-type", "Time*", "--since", "2h"], 0),
    "dlq groups": (["--error-class", "PERMANENT", "--dead-reason", "PERMANENT"], 0),
    "dlq timeline": (["--bucket", "5m"], 0),
    "dlq trends": (["--bucket", "2h", "--by", "code-version"], 0),
    "dlq versions": (["payments", "--since", "2h"], 0),
    "dlq note": (["payments", "{cause}", "--resolved-in", "v2"], 0),
    "dlq in-common": (["--queue", "payments", "--where", "a=o'hara"], 0),
    "runs revert": (["{patched}", "--yes"], 0),
    "dlq notes": ([], 0),
    "dlq show": (["{dead}"], 0),
    "dlq history": (["{dead}"], 0),
    "dlq redrive": (["{dead}", *EDIT, "--run-at", "in 2h", "--give-up-at", "3h"], 0),
    "dlq edit": (["{dead}", "--header", "a=b", "--yes"], 0),
    "dlq revert": (["{edited}", "--yes"], 0),
    "dlq purge": (["{dead}", "--reason", "why"], 0),
    "dlq archive": (["{dead}", "--reason", "why"], 0),
    "dlq archived": (["--queue", "payments", "--since", "2h"], 0),
    "dlq export": (["--queue", "payments", "--output", "{folder}/new.jsonl"], 0),
    "dlq import": (["{envelope}", "--reason", "why"], 0),
    "dlq restore": (["{archived}"], 0),
    "runs list": (["--state", "PAUSED", "--state", "HALTED"], 0),
    "runs show": (["{redrive}"], 0),
    "runs tasks": (["{redrive}", "--state", "dead"], 0),
    "runs watch": (["{redrive}"], 6),
    "runs pause": (["{running}"], 0),
    "runs resume": (["{redrive}", "--yes"], 0),
    "runs cancel": (["{redrive}", "--reason", "why"], 0),
    "runs alter": (["{running}", "--unpaced"], 0),
    "task list": (["payments", "PENDING"], 0),
    "task search": (["o'hara"], 0),
    "task show": (["{live}"], 0),
    "task why": (["{live}"], 0),
    "task checkpoint": (["{dead}", "--set", '"o\'hara"', "--reason", "why"], 0),
    "task settle": (["{presumed}", "FAILED"], 0),
    "task cancel": (["{live}", "--reason", "why"], 0),
    "erase": (["--id", "{dead}", "--yes"], 0),
    "token create": (["pg_monitor", "--for", "shop", "--expires-at", "2h"], 0),
    "token list": ([], 0),
    "token revoke": (["{token}"], 0),
    "audit": (["--queue", "payments", "--since", "2h", "--who", "x", "--task", "{dead}"], 0),
    "causes": (["--queue", "payments"], 0),
    "dlq standing": (["--queue", "payments", "--cause", "{cause}"], 0),
    "recovery list": (["--queue", "hooks", "--lane", LANE], 0),
    "recovery stop": (["hooks", "{outage}", "--reason", "why"], 0),
    "recovery resume": (["hooks", "{outage}"], 0),
    "retries": (["--queue", "payments"], 0),
    "retry-now": (["--queue", "payments", "--dry-run"], 4),
    "submit": (["payments", "charge", "[42]", "--header", "a=b", "--run-at", "2h"], 0),
    "top": (["--once"], 0),
}
MANY = {
    "dlq redrive": ["--queue", "payments", "--yes", "--no-slow-start", "--spread", "10m"],
    "dlq purge": ["--all", "--yes", "--batch", "2"],
}


def set_scene(db: Connection, folder: Path) -> Scene:
    """Make one task or redrive in every state that the commands need."""
    dead = Dead(db)
    db.execute("select rdq.create_queue('empty')")
    [first, edited, *_] = dead.letters(5)
    [(cause,)] = db.execute("select fingerprint from rdq.dlq_groups()")
    db.execute("select rdq.redrive(%s, 'x')", [edited])
    db.execute("select rdq.cancel(%s)", [edited])
    outage = dead.outage(1, queue="hooks", lane=LANE)
    [archived] = dead.letters()
    db.execute("select rdq.archive(%s)", [archived])
    dead.letters(30, queue="mails")
    begin = """select run_id from rdq.start_run('redrive', '{"queue": "mails"}',
        '{"per_second": 0.01, "slow_start": false}')"""
    [(paused,)] = db.execute(begin)
    db.execute("select rdq.pause_run(%s)", [paused])
    [(running,)] = db.execute(begin)
    [(live,)] = db.execute("select rdq.submit('payments', 'charge', 'x')")
    db.execute("""select rdq.create_queue('orders', '{"lane_order": "strict"}')""")
    [(head,)] = db.execute("select rdq.submit('orders', 'ship', 'x', lane => %s)", [LANE])
    db.execute(
        "select rdq.fail(task_id, claim_token, 'E', error_class => 'PERMANENT')"
        " from rdq.claim('{orders}', 'worker')"
    )
    db.execute("select rdq.create_queue('billing')")
    [(presumed,)] = db.execute("select rdq.submit('billing', 'orders', 'x')")
    db.execute("select rdq.complete(task_id, claim_token) from rdq.claim('{billing}', 'intake')")
    db.execute("""update rdq.attempt set detail = '{"presumed": true}' where queue = 'billing'""")
    [(token,)] = db.execute("select rdq.create_token('pg_monitor')")
    dead.letters(2, error_type="Old")
    [(purge,)] = db.execute(
        """select run_id from rdq.start_run('purge', '{"error_type": "Old"}', max_tasks => 1)"""
    )
    [(envelope,)] = db.execute("select rdq.envelope(%s)::text", [first])
    (folder / "one.jsonl").write_text(envelope)
    edit = "select run_id from rdq.start_run('redrive', task_ids => %s, payloads => '{1}')"
    [(patched,)] = db.execute(edit, [dead.letters()])
    return {
        "outage": outage,
        "patched": patched,
        "folder": folder,
        "envelope": folder / "one.jsonl",
        "purge": purge,
        "dead": first,
        "archived": archived,
        "token": token,
        "cause": cause,
        "head": head,
        "edited": edited,
        "redrive": paused,
        "running": running,
        "live": live,
        "presumed": presumed,
    }


@pytest.fixture(scope="module")
def recording(database_pool: Pool, tmp_path_factory: pytest.TempPathFactory) -> Recording:
    with database_pool.database() as dsn, psycopg.connect(dsn, autocommit=True) as db:
        return set_scene(db, tmp_path_factory.mktemp("scene")), rows_of(db)


@pytest.fixture
def rewind(recording: Recording, warm: Warm) -> Rewind:
    """Sets the test's database to the scene, as it was before any command."""
    return partial(warm.restore, recording[1])


@pytest.fixture
def scene(
    recording: Recording, rewind: Rewind, db: Connection, monkeypatch: pytest.MonkeyPatch
) -> Scene:
    monkeypatch.setenv("VISUAL", "sed -i s/42/43/")
    rewind()
    return recording[0] | {"database": db.info.dbname}


def sql_of(stderr: str) -> str:
    """Return the SQL statements in the output."""
    return "\n".join(re.findall(r"^(?:select|set|with) .*?;$", stderr, re.MULTILINE | re.DOTALL))


def test_every_command_is_tested_here() -> None:
    assert set(CALLS) == {" ".join(path) for path in ASKING}


@pytest.mark.parametrize(
    ("command", "arguments", "exits"),
    [
        *((command, *call) for command, call in CALLS.items()),
        *((command, arguments, 0) for command, arguments in MANY.items()),
        ("runs list", ["--state", "PAUSED", "--after", "{running}"], 0),
        ("runs list", ["--verb", "purge"], 0),
        ("runs cancel", ["{purge}"], 0),
        ("dlq purge", ["--task", "{dead}", "--task", "{edited}", "--yes"], 0),
    ],
)
def test_the_printed_sql_can_be_pasted_and_the_result_is_json(
    rdq: Rdq,
    scene: Scene,
    rewind: Rewind,
    database: str,
    command: str,
    arguments: list[str],
    exits: int,
) -> None:
    words = [argument.format(**scene) for argument in arguments]
    done = rdq(*command.split(), *words, "--json", "--show-sql", exits=exits)
    json.loads(done.stdout)
    shown = sql_of(done.stderr)
    assert "rdq." in shown
    assert "\x1b" not in done.stderr
    # The second time, a new run has another id.
    if "--yes" in arguments:
        shown = re.sub(r"select [^;]*rdq.(advance_run|\w+_status)\([^;]*;", "", shown)
    rewind()
    paste(database, shown)


def test_the_pasted_sql_does_the_same_as_the_command(
    rdq: Rdq, scene: Scene, rewind: Rewind, database: str, db: Connection
) -> None:
    text = "a\n\x1b[1m%s'\\\t\u202eü"
    shown = rdq("dlq", "redrive", scene["dead"], "--payload", text, "--show-sql").stderr
    stored = "select payload from rdq.task where id = %s", [scene["dead"]]
    assert db.execute(*stored).fetchall() == [(text.encode(),)]
    rewind()
    assert db.execute(*stored).fetchall() != [(text.encode(),)]
    paste(database, sql_of(shown))
    assert db.execute(*stored).fetchall() == [(text.encode(),)]


def test_a_term_of_an_erasure_becomes_a_psql_variable(rdq: Rdq, dead: Dead, database: str) -> None:
    dead.letters(payload="o'hara")
    shown = rdq("erase", "o'hara", "--dry-run", "--show-sql", exits=3).stderr
    assert "hara" not in shown
    paste(database, f"\\set term 'hara'\n\\set terms '{{hara}}'\n{sql_of(shown)}")


def test_a_long_payload_becomes_a_psql_variable(scene: Scene, database: str) -> None:
    for content in (b"x" * (LONGEST_LITERAL + 1), b"\0\xff" * LONGEST_LITERAL):
        statement = Statement(
            "select rdq.submit('payments', 'charge', %(payload)s)",
            {"payload": content if b"\0" in content else content.decode()},
        )
        shown = pasteable(statement)
        assert len(shown) < 300
        value = content.hex() if b"\0" in content else content.decode()
        paste(database, f"\\set payload {value}\n{shown.splitlines()[-1]}")
        with psycopg.connect(database) as session:
            [(found,)] = session.execute(
                "select count(*) from rdq.task where payload = %s", [content]
            )
        assert found == 1


@pytest.mark.parametrize(
    "value",
    [
        None,
        NULL,
        True,
        42,
        -0.25,
        1e-9,
        float("inf"),
        "it's",
        "back\\slash",
        "a\nb\t\x1b[31m\x9b\u2028'\\",
        b"\0\xff",
        UUID(int=7),
        datetime(2026, 1, 31, 18, 0, 0, 123456, tzinfo=UTC),
        timedelta(days=1, microseconds=1),
        Jsonb({"a": ["it's", 1, None]}),
        ["a'b", "c\x1b"],
    ],
    ids=repr,
)
def test_a_literal_has_the_value_of_its_argument(db: Connection, value: object) -> None:
    types = {datetime: "timestamptz", timedelta: "interval", UUID: "uuid", Jsonb: "jsonb"}
    cast = "::" + types.get(type(value), "text[]" if isinstance(value, list) else "text")
    if isinstance(value, bytes | bool | int) or value is None:
        cast = ""
    if isinstance(value, float):
        cast = "::float8"
    shown = pasteable(Statement(f"select %(value)s{cast}", {"value": value}))
    assert all(character.isprintable() or character == "\n" for character in shown)
    [(found,)] = db.execute(shown.encode())
    expected = None if value is NULL else value.obj if isinstance(value, Jsonb) else value
    assert found == expected
