"""Each death is counted once, and neither workers nor ticks wait for a count."""

import psycopg

from tests.sql.races.sessions import Session, refused

COUNTED = """select sum(count) from rdq.dead_letter_trends('{"queue": "q"}')"""
NOTE = "select rdq.note_cause('q', rdq.fingerprint('h', 'E', null), %s, note => %s)"


def die(session: Session) -> None:
    error = '{"type": "E", "class": "PERMANENT"}'
    session.execute("select rdq.submit('q', 'h', 'x', error => %s)", error)


def test_a_death_counts_when_it_commits_however_late(first: Session, second: Session) -> None:
    with first.transaction():
        die(first)
        second.start(die, second).result()
        second.start(second.tick).result()
        assert second.value(COUNTED) == 1
    with first.transaction():
        die(first)
        raise psycopg.Rollback
    second.tick()
    assert second.value(COUNTED) == 2


def test_an_open_tick_holds_up_no_death_and_no_other_tick(first: Session, second: Session) -> None:
    die(first)
    first.tick()
    die(first)
    with first.transaction():
        first.tick()
        second.start(die, second).result()
        second.start(second.tick).result()
        assert second.value(COUNTED) == 3
    die(first)
    first.tick()
    assert second.value(COUNTED) == 4
    assert second.value(
        "select count(*) = count(distinct date_bin('1 hour', last_at, 'epoch'))"
        " from rdq.death_count"
    )


def test_an_open_tick_that_met_a_first_failure_holds_up_no_other_queue(
    first: Session, second: Session
) -> None:
    second.execute("select rdq.create_queue('other'), rdq.create_queue('empty')")
    die(first)
    with first.transaction():
        first.tick()
        second.execute("""select rdq.submit('other', 'h', 'x', error => '{"type": "E"}')""")
        assert second.start(second.value, "select problems from rdq.tick()").result() is None
        assert second.value("select array_agg(queue) from rdq.incident_record") == ["other"]
        second.start(second.execute, "select rdq.drop_queue('empty')").result()
    assert second.value("select count(distinct queue) from rdq.incident_record") == 2


def test_a_queue_dropped_during_a_tick_leaves_no_count(first: Session, second: Session) -> None:
    die(first)
    first.start_run("purge")
    with first.transaction():
        first.tick()
        dropping = second.start(second.execute, "select rdq.drop_queue('q')")
        dropping.wait_until_blocked_by(first)
    dropping.result()
    assert first.rows("select from rdq.death_count") == []
    assert first.rows("select from rdq.incident_lock union all select from rdq.outcome") == []


def test_two_first_notes_on_a_cause_are_merged(first: Session, second: Session) -> None:
    die(first)
    first.start_run("purge")
    with first.transaction():
        first.execute(NOTE, "ACKNOWLEDGED", None)
        with refused("RD004"):
            second.execute("select rdq.drop_queue('q')")
        second.start(die, second).result()
        noting = second.start(second.execute, NOTE, None, "the bank")
        noting.wait_until_blocked_by(first)
    noting.result()
    assert first.rows("select state, note from rdq.cause_notes()") == [("ACKNOWLEDGED", "the bank")]
