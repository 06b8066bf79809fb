"""Beside many queues and lanes, a short list and a tick do their slow work for only a few."""

import pytest
from psycopg import ClientCursor
from psycopg.types.json import Jsonb

from bench import estate
from rdq_admin.operations import recovery
from tests.conftest import Connection
from tests.support import pages

QUEUES = 60
CAUSES = "select page, to_jsonb(c) - 'growing' from rdq.causes('{}', %s, %s) c"


def calls(db: Connection, function: str, statement: str) -> int:
    """Count how often a statement calls a function."""
    so_far = "select coalesce(sum(calls), 0) from pg_stat_xact_user_functions where funcname = %s"
    with db.transaction():
        db.execute("set local track_functions = 'pl'")
        [(before,)] = db.execute(so_far, [function])
        db.execute(statement.encode())
        [(after,)] = db.execute(so_far, [function])
    return int(after - before)


def test_the_worst_lane_costs_less_than_half_of_all(db: Connection) -> None:
    db.execute("select rdq.create_queue('q')")
    db.execute("select rdq.submit('q', 'h', 'x', lane => 'l' || n) from generate_series(1, 300) n")
    db.execute("select rdq.pause_lane('q', 'l7')")
    db.execute("select rdq.lane_list(max_rows => 1)")
    with pages.counted(db) as one:
        assert db.execute("select lane from rdq.lane_list(max_rows => 1)").fetchall() == [("l7",)]
    with pages.counted(db) as every:
        db.execute("select rdq.lane_list(max_rows => 300)")
    assert one.pages < every.pages / 2
    assert calls(db, "_queue_patterns", "select rdq.lane_list(max_rows => 300)") == 2


def test_stopped_lanes_that_fill_the_list_spare_the_others(db: Connection) -> None:
    db.execute("""select rdq.create_queue('q', '{"lane_order": "strict"}')""")
    db.execute(
        "select rdq.submit('q', 'h', 'x', lane => lane) from unnest('{a, b, b}'::text[]) lane"
    )
    db.execute(
        "select rdq.fail(task_id, claim_token, 'Bug', error_class => 'PERMANENT')"
        " from rdq.claim(null, 'w', 2)"
    )
    db.execute("select rdq.submit('q', 'h', 'x', lane => 'c') from generate_series(1, 5)")
    worst = "select lane, state from rdq.lane_list(max_rows => {})"

    stopped = [("b", "dead_head"), ("a", "dead_head")]
    assert db.execute(worst.format(2).encode()).fetchall() == stopped
    assert db.execute(worst.format(9).encode()).fetchall() == [*stopped, ("c", "ready")]
    assert calls(db, "_pending_lanes", worst.format(2)) == 0
    assert calls(db, "_pending_lanes", worst.format(3)) == 1


def test_only_the_families_that_can_reach_a_page_are_folded(db: Connection) -> None:
    db.execute("select rdq.create_queue('q')")
    db.execute(
        """
        select rdq.submit('q', handler, 'x', error => jsonb_build_object(
          'class', 'PERMANENT', 'type', 'Refused', 'message', 'cannot sync tenant ' || tenant
        ))
        from (values ('large', 8), ('small', 1), ('tiny', 1)) h (handler, each),
          unnest('{acme, birch, cedar, delta, ember}'::text[]) tenant, generate_series(1, each)
        """
    )
    listed = "select handler, dead, cardinality(fingerprints) from rdq.causes(max_rows => 1)"
    assert db.execute(listed).fetchall() == [("large", 40, 5)]
    assert calls(db, "_forms", listed) == 1
    assert calls(db, "_forms", "select rdq.causes()") == 3


@pytest.mark.parametrize("shape", estate.SHAPES, ids=lambda shape: shape.name)
def test_pages_of_causes_skip_small_queues_and_miss_nothing(
    db: Connection, shape: estate.Shape, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(estate, "TASKS_A_QUEUE", 30)
    monkeypatch.setattr(estate, "TICKS", 0)
    estate.fill(db.info.dsn, shape, 600)
    everything = db.execute(CAUSES.replace("rdq.", "rdq._"), [None, None]).fetchall()

    paged, after = [], None
    for max_rows in (1, 2, 5, 10, 40, 1000):
        paged += db.execute(CAUSES, [max_rows, after]).fetchall()
        after = paged[-1][0]

    assert paged == everything
    assert calls(db, "_retry_sample", "select rdq.causes(max_rows => 1)") <= 3
    assert calls(db, "_members", "select rdq.causes(max_rows => 1)") <= 2


def retry_in_queues(db: Connection, queues: int, tasks: int) -> None:
    """Let so many tasks of each queue wait for a retry, all with the same error."""
    db.execute(
        "select rdq.create_queue('q' || n, '{\"ladder\": [\"1h\"]}') from generate_series(1, %s) n",
        [queues],
    )
    db.execute("select rdq.submit(queue, 'h', 'x') from rdq.queue, generate_series(1, %s)", [tasks])
    db.execute(
        "select rdq.fail(task_id, claim_token, 'Down', error_class => 'TRANSIENT')"
        " from rdq.claim(null, 'w', %s)",
        [queues * tasks],
    )


def test_a_queue_too_large_for_one_sample_is_skipped_if_it_cannot_reach_the_page(
    db: Connection,
) -> None:
    for queue, tasks in (("large", 1_500), ("small", 1_100), ("smallest", 1_050)):
        db.execute("select rdq.create_queue(%s)", [queue])
        db.execute(
            "select rdq.submit(%s, 'h', 'x', lane => 'l' || n * n %% 701, error => %s)"
            " from generate_series(1, %s) n",
            [queue, '{"class": "TRANSIENT"}', tasks],
        )
    largest = "select queue, failing, exact from rdq.causes(max_rows => 1)"
    assert db.execute(largest).fetchall() == [("large", 1_500, False)]
    assert calls(db, "_retry_sample", largest) == 1


def test_only_the_causes_on_a_page_have_their_first_failures_looked_up(db: Connection) -> None:
    retry_in_queues(db, queues=1, tasks=3)
    db.execute("select rdq.retry_now(task_id) from rdq.due")
    db.execute(
        "select rdq.fail(task_id, claim_token, case when n = 1 then 'Rare' else 'Down' end,"
        " error_class => 'TRANSIENT')"
        " from (select *, row_number() over () as n from rdq.claim(null, 'w', 3)) c"
    )
    first = "select error_type, first_failed_at < last_failed_at from rdq.causes(max_rows => 1)"
    assert db.execute(first).fetchall() == [("Down", True)]
    assert calls(db, "_failing_since", first) == 2


def test_runners_are_judged_only_in_the_queues_of_a_list(db: Connection) -> None:
    retry_in_queues(db, queues=4, tasks=1)
    statement = recovery.failing_runners(["q2", "q2", "dropped"])
    text = ClientCursor(db).mogrify(statement.text.encode(), statement.arguments)
    assert calls(db, "_failing_runners", text) == 1


def test_tasks_that_fail_alike_share_one_fingerprint(db: Connection) -> None:
    retry_in_queues(db, queues=2, tasks=30)
    assert db.execute("select failing, exact from rdq.causes()").fetchall() == [(30, True)] * 2
    assert calls(db, "_fingerprint", "select rdq.causes()") == 2


def test_the_doctor_repeats_no_work_for_each_task_or_check(db: Connection) -> None:
    retry_in_queues(db, queues=3, tasks=12)
    db.execute("select rdq.submit('q1', 'h', 'x')")
    db.execute("update rdq.due set due_at = now() - interval '1 hour' where not has_history")
    found = "select count(*) from rdq.doctor() where finding like 'at least 12 tasks%'"
    assert db.execute(found).fetchall() == [(3,)]
    assert calls(db, "_long_attempts", found) == 3
    assert calls(db, "_written_in_future", found) == 0


def fail_in_queues(db: Connection, queues: int, tasks: int, settings: str, **more: int) -> None:
    """Submit so many tasks to each of these new queues, all with the same error."""
    db.execute(
        "select rdq.create_queue('q' || n, %s) from generate_series(1, %s) n", [settings, queues]
    )
    task = {"handler": "h", "payload": "x", "error": {"type": "Down", "class": "TRANSIENT"}}
    db.execute("select rdq.submit_many(queue, %s) from rdq.queue", [Jsonb([task | more] * tasks)])


def test_the_doctor_reads_a_few_hundred_pages_for_each_of_many_failing_queues(
    db: Connection,
) -> None:
    queues = 100
    fail_in_queues(db, queues, tasks=150, settings='{"ladder": ["1h"]}')
    found = "select count(*) from rdq._doctor_failures(null, deep => false)"
    db.execute(found)
    with pages.counted(db) as doctor:
        assert db.execute(found).fetchall() == [(queues,)]
    assert doctor.pages < 600 * queues


def test_a_deep_check_names_each_frequent_error_among_many_queues(db: Connection) -> None:
    db.execute("""select rdq.create_queue('q' || n, '{"ladder": ["1h"], "jitter": 0}')
        from generate_series(1, 100) n""")
    db.execute(
        "select rdq.submit('q1', 'h', 'x', error => jsonb_build_object("
        "  'class', 'TRANSIENT', 'type', 'E' || n / 60"
        ")) from generate_series(0, 119) n"
    )
    found = "select count(*) from rdq.doctor(%s) where subject = 'q1' and finding like '%%a retry'"
    assert [db.execute(found, [deep]).fetchall() for deep in (False, True)] == [[(1,)], [(2,)]]


def test_the_doctor_judges_the_schedules_of_like_queues_once(db: Connection) -> None:
    fail_in_queues(db, queues=3, tasks=1, settings='{"ambiguous_attempts": 900}')
    found = "select count(*) from rdq.doctor() where finding like 'ambiguous_attempts is 900%'"
    assert db.execute(found).fetchall() == [(3,)]
    assert calls(db, "_cuts_by_limits", found) == 1


def test_the_doctor_reads_on_where_the_first_retries_give_no_finding(db: Connection) -> None:
    db.execute("""select rdq.create_queue('q' || n, '{"ladder": ["1h"], "jitter": 0}')
        from generate_series(1, 100) n""")
    db.execute(
        "select rdq.submit('q1', 'h', 'x', error => jsonb_build_object("
        "  'class', 'TRANSIENT', 'type', 'E' || least(n, 100)"
        ")) from generate_series(1, 109) n"
    )
    found = "select finding from rdq.doctor() where subject = 'q1' and finding like '%a retry'"
    assert db.execute(found).fetchall() == [
        ("at least 10 tasks of handler h have failed with E100, and wait for a retry",)
    ]


def test_the_doctor_looks_up_twenty_bans_for_a_cause(db: Connection) -> None:
    fail_in_queues(db, queues=2, tasks=30, settings="{}", max_attempts=1)
    found = "select count(*) from rdq.doctor() where finding like '%run out of attempts%'"
    assert db.execute(found).fetchall() == [(2,)]
    assert calls(db, "_ban", found) == 2 * 20


@pytest.mark.parametrize(("limits", "findings"), [([1] * 30 + [2], 0), ([2] * 30 + [1], 1)])
def test_the_last_letter_does_not_decide_whether_the_doctor_suggests_recovery(
    db: Connection, limits: list[int], findings: int
) -> None:
    db.execute("select rdq.create_queue('q')")
    for limit in limits:
        db.execute("select rdq.submit('q', 'h', 'x', max_attempts => %s)", [limit])
        for _ in range(limit):
            db.execute("update rdq.due set due_at = now()")
            db.execute(
                "select rdq.fail(task_id, claim_token, 'Timeout', error_class => 'AMBIGUOUS')"
                " from rdq.claim(null, 'w', 1)"
            )
    found = "select count(*) from rdq.doctor() where finding like '%run out of attempts%'"
    assert db.execute(found).fetchall() == [(findings,)]


def test_a_flood_of_retries_hides_no_deaths_of_another_handler(db: Connection) -> None:
    db.execute("""select rdq.create_queue('q' || n, '{"ladder": ["1h"], "jitter": 0}')
        from generate_series(1, 100) n""")
    for handler, tasks, error_class in (
        ("a", 200, "TRANSIENT"),
        ("b", 7, "TRANSIENT"),
        ("b", 5, "PERMANENT"),
    ):
        db.execute(
            "select rdq.submit('q1', %s, 'x', error => %s) from generate_series(1, %s)",
            [handler, Jsonb({"class": error_class}), tasks],
        )
    found = "select count(*) from rdq.doctor() where finding like '5 tasks of handler b have died%'"
    assert db.execute(found).fetchall() == [(1,)]


def test_the_doctor_asks_once_whether_the_error_of_many_recoveries_is_a_denial(
    db: Connection,
) -> None:
    fail_in_queues(db, queues=5, tasks=1, settings='{"recover": true}', max_attempts=1)
    db.execute("select rdq.tick()")
    assert calls(db, "_latest_failure", "select rdq.doctor()") == 5
    assert calls(db, "_is_denial", "select rdq.doctor()") == 1


def test_the_doctor_checks_waiting_lanes_only_until_one_is_ready(db: Connection) -> None:
    db.execute("select rdq.create_queue('q')")
    db.execute("select rdq.submit('q', 'h', 'x', lane => 'l' || n) from generate_series(1, 20) n")
    db.execute("update rdq.due set due_at = due_at - interval '1 hour'")
    db.execute("update rdq.turn set at = at - interval '1 hour'")
    found = "select count(*) from rdq.doctor() where finding like 'a lane has been waiting%'"
    assert db.execute(found).fetchall() == [(1,)]
    assert calls(db, "_lane_block", found) == 1


def test_one_new_letter_shows_that_a_queue_is_growing(db: Connection) -> None:
    db.execute("select rdq.create_queue('q')")
    db.execute(
        """select rdq.submit('q', 'h' || n, 'x', error => '{"class": "PERMANENT"}')"""
        " from generate_series(1, 10) n"
    )
    trend = "select count, growing from rdq.dead_letter_trends(group_by => 'queue')"
    assert db.execute(trend).fetchall() == [(10, True)]
    # Another hour may have begun among the deaths.
    assert calls(db, "_last_still_dead", trend) <= 2


def test_the_first_failures_of_many_queues_are_read_in_several_ticks(db: Connection) -> None:
    retry_in_queues(db, queues=110, tasks=1)
    known = "select count(*) from rdq.incident_record"
    assert db.execute("select again_in = '0' from rdq.upkeep()").fetchall() == [(True,)]
    assert db.execute(known).fetchall() == [(100,)]
    assert db.execute("select again_in = '0' from rdq.upkeep()").fetchall() == [(False,)]
    assert db.execute(known).fetchall() == [(110,)]


def owe_a_probe_in_each_queue(db: Connection) -> None:
    db.execute(
        """
        select rdq.create_queue('q' || n, '{"recover": true, "max_attempts": 1}'),
          rdq.submit('q' || n, 'h', 'x')
        from generate_series(1, %s) n
        """,
        [QUEUES],
    )
    db.execute(
        "select rdq.fail(task_id, claim_token, 'Down', error_class => 'TRANSIENT')"
        " from rdq.claim(null, 'w', %s)",
        [QUEUES],
    )
    db.execute("select rdq.tick()")
    db.execute("update rdq.incident_record set probe_at = now() - interval '1 second'")
    db.execute("update rdq.probe_stream set probe_at = now(), paused_until = now()")
    db.execute("update rdq.recovery_task set due_at = now()")


def test_many_recovering_queues_take_turns_and_none_is_left_out(db: Connection) -> None:
    owe_a_probe_in_each_queue(db)

    assert calls(db, "_step_recovery", "select rdq.tick()") == 50
    assert db.execute("select again_in <= '1 second' from rdq.upkeep()").fetchall() == [(True,)]
    probing = "select count(*) from rdq.incident_record where state = 'PROBING'"
    assert db.execute(probing).fetchall() == [(QUEUES,)]


def test_queues_that_no_longer_recover_take_turns_too(db: Connection) -> None:
    owe_a_probe_in_each_queue(db)
    # More to forget than a few steps can.
    db.execute(
        "insert into rdq.key_end (queue, at, key_hash, created_at)"
        " select r.queue, now(), int4send(n), now()"
        " from rdq.recovery_queue r, generate_series(1, 100) n where r.queue <> 'q1'"
    )
    db.execute(
        """select rdq.alter_queue(queue, '{"recover": null}') from rdq.queue where queue <> 'q1'"""
    )
    db.execute(
        "update rdq.recovery_queue set looked_at = now() - interval '1 s' * (queue <> 'q1')::int"
    )

    for _ in range(2):
        db.execute("select rdq._recover(1, array(select queue from rdq.queue))")

    probing = "select queue from rdq.incident_record where state = 'PROBING'"
    assert db.execute(probing).fetchall() == [("q1",)]


def test_the_status_of_a_run_without_a_patch_looks_at_no_other_queue(db: Connection) -> None:
    db.execute("select rdq.create_queue('q' || n) from generate_series(1, 3) n")
    db.execute("""select rdq.submit('q1', 'h', 'x', error => '{"class": "PERMANENT"}')""")
    db.execute("""select rdq.start_run('archive', '{"queue": "q1"}')""")
    assert calls(db, "_hidden_paths", "select s.* from rdq.runs, rdq.run_status(run_id) s") == 0


def test_an_erasure_reads_a_large_payload_once(db: Connection) -> None:
    db.execute("select rdq.create_queue('q')")
    with pages.counted(db) as nothing:
        db.execute("select rdq.erase_many('{}', '{kim@shop.example}', dry_run => true)")
    db.execute(
        "select rdq.submit('q', 'h', string_agg(md5(n::text), ''))"
        " from generate_series(1, 30000) n, generate_series(1, 10) task group by task"
    )
    with pages.counted(db) as read:
        db.execute("select md5(payload) from rdq.task")
    with pages.counted(db) as erasure:
        db.execute("select rdq.erase_many('{}', '{kim@shop.example}', dry_run => true)")
    assert erasure.pages - nothing.pages < 1.5 * read.pages
