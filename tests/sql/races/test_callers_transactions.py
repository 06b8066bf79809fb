"""Submits that share nothing do no harm to each other's transactions."""

from uuid import uuid4

import pytest

from tests.sql.races.sessions import Session, refused

ONE = "select rdq.submit('q', 'h', 'x', {})"
MANY = "select rdq.submit_many('q', jsonb_build_array(jsonb_build_object({})))"
ITEM = "'handler', 'h', 'payload', 'x'"
OWN = "gen_random_uuid()::text"
ERROR = f"jsonb_build_object('class', '{{}}', 'stack', repeat({OWN}, 9))"
SUBMITS = [
    "select rdq.submit('q', 'h', 'x')",
    ONE.format("run_at => now() + '10 seconds'"),
    ONE.format(f"lane => {OWN}"),
    ONE.format(f"dedupe_key => {OWN}"),
    ONE.format(f"dedupe_key => {OWN}, task_id => gen_random_uuid()"),
    ONE.format(f"error => {ERROR.format('TRANSIENT')}"),
    ONE.format(f"error => {ERROR.format('PERMANENT')}, lane => {OWN}"),
    ONE.format(f"error => {ERROR.format('PERMANENT')}, dedupe_key => {OWN}"),
    "select rdq.submit_many('q', '{h,h}'::text[], '{x,y}'::text[])",
    MANY.format(f"{ITEM}, 'lane', {OWN}, 'dedupe_key', {OWN}"),
]
# A submit reads only what none of these writes: the queue, its settings, the rights and one index.
READS = """
    select distinct coalesce(i.indrelid, l.relation)::regclass::text
    from pg_locks l left join pg_index i on i.indexrelid = l.relation
    where l.pid = pg_backend_pid() and l.mode = 'SIReadLock'
      and l.relation <> 'rdq.dedupe_with_suffix'::regclass
    except select unnest('{rdq.queue,rdq.queue_setting,rdq.event_target,rdq.access}'::text[])
    except select 'rdq.recovery_queue'
    """


@pytest.mark.parametrize("dedupe_while", ["live", "waiting"])
def test_serializable_submits_that_share_nothing_both_commit(
    first: Session, second: Session, dedupe_while: str
) -> None:
    first.alter(dedupe_while=dedupe_while)
    # With these statistics, to read all of the primary key would seem cheapest.
    first.submit("only")
    first.execute("vacuum analyze rdq.dedupe")
    for submit in SUBMITS:
        for session in (first, second):
            # In one message, because only a young transaction tries to save its notification.
            session.execute(f"begin isolation level serializable; {submit}")
            assert session.rows(READS) == [], submit
        first.execute("commit")
        second.execute("commit")


def test_a_serializable_submit_outlasts_a_lock_on_the_table_of_keys(first, second):
    first.execute("set default_transaction_isolation = serializable")
    with second.transaction():
        second.execute("lock rdq.dedupe")  # as a vacuum does to truncate it
        submit = first.start(first.submit, "key")
        submit.wait_until_blocked_by(second)
    assert first.status(submit.result()) == "PENDING"


def test_a_serializable_submit_still_finds_its_id_and_its_key(first: Session) -> None:
    first.execute("set default_transaction_isolation = serializable")
    ended = first.submit("key")
    first.complete(first.claim_one())
    known = {"task_id": str(ended), "dedupe_key": "key"}
    dies = {"dedupe_key": "key", "error": {"class": "PERMANENT"}}
    again, new = first.submit_many([known, {"dedupe_key": "key"}])
    assert again == ended != new
    assert first.submit_many([known, dies]) == [ended, new]


@pytest.mark.parametrize("level", ["read committed", "serializable"])
def test_a_task_that_dies_in_its_submit_keeps_no_key(first: Session, level: str) -> None:
    first.execute(f"set default_transaction_isolation = '{level}'")
    # The second item takes the key for the id of the first, which dies.
    same = {"task_id": str(uuid4()), "dedupe_key": "key"}
    first.submit_many([same | {"error": {"class": "PERMANENT"}}, same])
    assert first.rows("select count(*) from rdq.dead") == [(1,)]
    assert first.rows("select from rdq.dedupe") == []


@pytest.mark.parametrize("level", ["repeatable read", "serializable"])
def test_a_submit_does_not_lock_the_row_of_its_queue(
    first: Session, second: Session, level: str
) -> None:
    # Two locks on one row would make a multixact. An old lock leaves its mark in the row.
    for before in ("select", "select from rdq.queue for update"):
        second.execute(before)
        first.execute(f"begin isolation level {level}")
        first.submit()
        assert second.rows("select queue from rdq.queue for update skip locked") == [("q",)]
        first.execute("commit")


def test_a_submit_with_an_old_snapshot_survives_a_change_of_its_queue(
    first: Session, second: Session
) -> None:
    first.execute("begin isolation level repeatable read; select 1")
    with second.transaction():
        second.alter(notify=False)
        first.submit()
    first.submit()
    first.execute("commit")
    assert second.value("select count(*) from rdq.due") == 2


def test_it_does_not_take_a_new_queue_for_the_one_that_was_dropped(
    first: Session, second: Session
) -> None:
    first.execute("begin isolation level repeatable read; select 1")
    second.execute("select rdq.drop_queue('q'), rdq.create_queue('q')")
    with refused("40001"):
        first.submit()
    first.execute("rollback")
