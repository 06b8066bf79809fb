"""What the application hangs on rdq's tables stops upkeep only where it applies."""

from contextlib import suppress

import psycopg
import pytest

from tests.sql.races.sessions import Session
from tests.support.waiting import wait_until

LEFT = "select distinct queue from rdq.task order by 1"
RAISE = "raise 'secret'"
HANG = "perform pg_sleep(600)"


@pytest.fixture(autouse=True)
def _dead_letters(first: Session) -> None:
    first.execute("select rdq.create_queue(q) from unnest('{a,z}'::text[]) q")
    first.execute(
        """select rdq.submit(queue, 'h', 'x', error => '{"type": "E", "class": "PERMANENT"}')
        from rdq.queue, generate_series(1, 8)"""
    )


def expire(session: Session) -> None:
    session.execute("update rdq.queue set keep_dead = '0'")


def refer(session: Session, how: str) -> None:
    session.execute(f"create table export (id uuid references rdq.task {how})")
    session.execute("insert into export select id from rdq.task where queue <> 'q'")


def trigger(session: Session, table: str, action: str) -> None:
    session.execute(
        f"create function host() returns trigger language plpgsql as $$ begin {action};"
        " return null; end $$"
    )
    session.execute(
        f"create trigger host after delete on rdq.{table} for each row"
        " when (old.queue <> 'q') execute function host()"
    )


def problems(session: Session) -> list[str] | None:
    [(found,)] = session.rows("select problems from rdq.upkeep(spare => '0')")
    return list(found) if found else None


def findings(session: Session) -> dict[str, str]:
    query = "select subject, finding from rdq.doctor() where finding ~ 'upkeep fails|foreign key'"
    return dict(session.rows(query))


def tick_until(session: Session, query: str, expected: object) -> None:
    wait_until(lambda: (problems(session), session.rows(query))[1] == expected, 60)


def end_backoffs(session: Session) -> None:
    session.execute("update rdq.upkeep_fault set took = '0'")


@pytest.mark.parametrize("how", ["", "deferrable initially deferred"])
def test_a_foreign_key_stops_only_its_queues_and_only_until_it_is_dropped(first, how):
    refer(first, how)
    expire(first)
    tick_until(first, LEFT, [("a",), ("z",)])
    named = {subject for subject, text in findings(first).items() if "export_id_fkey" in text}
    assert named == {"a", "z", "public.export"}
    assert "export_id_fkey" in str(problems(first))
    [(advice,)] = first.rows("select advice from rdq.doctor() where subject = 'public.export'")
    first.execute(advice)
    end_backoffs(first)
    assert (problems(first), first.rows(LEFT), findings(first)) == (None, [], {})


def test_the_keys_of_the_caller_stay_deferred(first):
    refer(first, "deferrable initially deferred")
    with first.transaction():
        for _ in range(2):
            assert problems(first) is None
            first.execute("insert into export values (gen_random_uuid())")
        first.execute("delete from export")


def test_a_locked_row_of_the_application_is_not_waited_for_at_each_tick(first, second):
    refer(first, "on delete cascade")
    expire(first)
    with second.transaction():
        second.execute("select from export join rdq.dead on task_id = id for update of export")
        [(pause,)] = first.rows("select again_in from rdq.upkeep()")
        assert pause.total_seconds() >= 4
        first.execute("update rdq.upkeep_fault set took = '1 hour'")
        tick_until(first, LEFT, [("a",), ("z",)])
    assert first.rows("select count(*) from rdq.upkeep_fault where took = '1 hour'") == [(1,)]


def test_a_timeout_undoes_nothing_else_even_if_it_comes_in_every_tick(first, second):
    trigger(first, "task", HANG)
    expire(first)
    first.execute("set statement_timeout = '2s'")

    def is_done() -> bool:
        end_backoffs(second)
        with suppress(psycopg.errors.QueryCanceled):  # a stall between two parts
            problems(first)
        return second.rows(LEFT) == [("a",), ("z",)]

    wait_until(is_done, 60)
    assert "retention: canceling statement due to statement timeout" in findings(second)["a"]


def test_a_timeout_still_ends_a_loop_of_ticks(first):
    trigger(first, "task", HANG)
    expire(first)
    first.execute("set statement_timeout = '1s'")
    with pytest.raises(psycopg.errors.QueryCanceled):
        first.execute("do $$ begin loop perform rdq.tick(); end loop; end $$")


@pytest.mark.parametrize("timeout", ["0", "1h"])
def test_a_person_can_cancel_a_tick(first, second, timeout):
    trigger(first, "task", HANG)
    expire(first)
    first.execute(f"set statement_timeout = '{timeout}'")
    call = first.start(first.tick)
    call.wait_until_stopped()
    second.execute("select pg_cancel_backend(%s)", first.pid)
    with pytest.raises(psycopg.errors.QueryCanceled):
        call.result()


@pytest.mark.parametrize("part", ["retention", "runs"])
def test_slow_deletes_go_on_in_small_steps_without_a_timeout(first, part):
    if part == "runs":
        first.execute("""select rdq.start_run('purge', '{"queue": "a"}', max_tasks => 1)""")
    else:
        first.execute("update rdq.queue set keep_dead = '0' where queue = 'a'")
    trigger(first, "task", "perform pg_sleep(0.6)")
    assert first.rows("select purged from rdq.tick()") == [(1,)]
    assert f"{part}: it is slow" in str(findings(first))
    first.execute("drop function host() cascade")
    end_backoffs(first)
    tick_until(first, LEFT, [("q",), ("z",)])


@pytest.mark.parametrize(("part", "table"), [("deadlines", "due"), ("leases", "lease")])
def test_a_trigger_stops_only_its_queues_and_its_text_is_not_for_logs(first, part, table):
    first.execute("select rdq.submit(queue, 'h', 'x') from rdq.queue")
    if part == "leases":
        first.execute("select rdq.claim(array[queue], 'w') from rdq.queue")
    first.execute("update rdq.due set give_up_at = now()")
    first.execute("update rdq.lease set expires_at = now()")
    trigger(first, table, RAISE)
    tick_until(first, f"select queue from rdq.{table} order by 1", [("a",), ("z",)])
    assert problems(first) == [f"{part}: see rdq.doctor() (P0001)"]
    assert findings(first) == dict.fromkeys("az", f"upkeep fails in {part}: secret (P0001)")
    first.execute(
        "select rdq.erase_many(array_agg(task_id), reason => 'x') from rdq.dead where queue = 'q'"
    )
    assert "secret" not in str(findings(first))


def test_a_failing_redrive_holds_up_no_other_and_is_forgotten_when_it_is_cancelled(first):
    first.execute(
        """select rdq.start_run(
          'redrive', jsonb_build_object('queue', queue), '{"slow_start": false}', max_tasks => 1
        ) from rdq.queue"""
    )
    trigger(first, "dead", RAISE)
    wait_until(lambda: problems(first) and len(findings(first)) == 2)
    tick_until(first, "select distinct queue from rdq.dead order by 1", [("a",), ("z",)])
    first.execute("select rdq.create_queue('empty')")
    wait_until(lambda: first.rows("select rdq.is_idle('{empty}')") == [(True,)])
    first.execute("select rdq.cancel_run(run_id) from rdq.run where state = 'RUNNING'")
    end_backoffs(first)
    assert (problems(first), findings(first)) == (None, {})


def test_a_tick_does_not_wait_for_the_fault_of_an_open_one(first, second):
    refer(first, "")
    expire(first)
    for _ in range(2):
        with first.transaction():
            problems(first)
            assert "55P03" not in str(problems(second))


def test_a_lock_that_has_passed_delays_nothing(first, second):
    first.leave_a_redrive_to_the_sweeps()
    first.execute("alter function rdq._do_tick set lock_timeout = '10ms'")
    for table in ("run", "run", "dead"):
        with second.transaction():
            second.execute(f"lock rdq.{table}")
            assert "55P03" in str(problems(first))
    first.execute("alter function rdq._do_tick set lock_timeout = '1min'")
    first.execute("update rdq.upkeep_fault set took = '1 hour'")
    assert first.rows("select redriven, problems from rdq.tick()") == [(8, None)]


def test_the_backlog_of_another_queue_keeps_no_fault_alive(first):
    refer(first, "")
    first.execute("update rdq.queue set keep_dead = '0' where queue = 'a'")
    assert problems(first)
    first.execute("drop table export")
    expire(first)
    assert first.rows("select problems from rdq.tick(1)") == [(None,)]
