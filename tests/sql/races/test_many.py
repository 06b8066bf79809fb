"""The verbs for many tasks beside other transactions, and the notices that psql shows."""

import pytest

DEAD = """select rdq.submit('q', 'h', '{"n": 1}'::json, error => '{"class": "PERMANENT"}')"""
PATCH = "select rdq.start_run('redrive', options => %s, task_ids => %s)"


def die(db, count):
    db.execute("select rdq.create_queue('q')")
    return [row[0] for row in db.execute(f"{DEAD} from generate_series(1, {count})")]


@pytest.mark.parametrize("verb", ["archive", "purge"])
def test_a_task_that_is_being_redriven_is_skipped(db, connect, verb):
    ids, other = die(db, 3), connect(autocommit=False)
    other.execute("select rdq.redrive(%s)", [ids[0]])
    [(run_id,)] = db.execute("select run_id from rdq.start_run(%s, task_ids => %s)", [verb, ids])
    other.commit()
    db.execute("select rdq.advance_run(%s)", [run_id])
    status = db.execute("select state, done, skipped_why from rdq.run_status(%s)", [run_id])
    assert status.fetchone() == ("DONE", 2, {"changed": 1})
    assert db.execute("select task_id from rdq.due").fetchall() == [(ids[0],)]


def test_two_redrives_of_the_same_ids_send_and_patch_each_once(db, connect):
    ids, other = die(db, 8), connect(autocommit=False)
    other.execute(PATCH, ['{"patch": {"n": 2}}', ids[:5]])
    db.execute(PATCH, ['{"patch": {"n": 3}}', ids])
    other.commit()
    for _ in range(6):
        assert db.execute("select problems from rdq.tick()").fetchone() == (None,)
    runs = db.execute("select state, done, skipped from rdq.runs").fetchall()
    assert runs == [("DONE", 3, 5), ("DONE", 5, 0)]
    patched = dict(db.execute("select task_id, payload -> 'n' from rdq.payloads").fetchall())
    assert [patched[each] for each in ids] == [2] * 5 + [3] * 3


def test_a_list_that_is_cut_by_default_and_an_empty_array_say_so(db):
    die(db, 101)
    notices = []
    db.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    for call in ("dlq_list()", "tasks('q', 'DEAD')", "dlq_list('{}', 5)", "causes()"):
        db.execute(f"select * from rdq.{call}")
    db.execute("select rdq.start_run('purge', task_ids => '{}')")
    cut = "the list ends at its limit of 100 rows, so there may be more"
    assert notices == [cut, cut, "task_ids is empty, so there is nothing to do"]
