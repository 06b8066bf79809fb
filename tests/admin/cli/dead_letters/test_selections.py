"""Commands select by a field of the payload, by a list of ids or by lane, and patch many."""

import json

import pytest

from rdq_admin.cli.exits import Exit

LETTERS = """
    select rdq.submit('payments', 'charge', jsonb_build_object('order', n,
      'currency', case when n <= 45 then 'NOR' else 'NOK' end), error => '{"class": "PERMANENT"}')
    from generate_series(1, 50) n
    """


@pytest.fixture
def ids(db, dead):
    return [str(row[0]) for row in db.execute(LETTERS)]


def test_a_patch_for_a_common_field_starts_slowly_and_is_reverted(rdq, db, dead, ids):
    [found] = json.loads(rdq("dlq", "in-common", "--json").stdout)
    assert found == {"field": "$.currency", "value": '"NOR"', "share": 0.9, "usual_share": None}
    where = ("--queue", "payments", "--where", "currency=NOR")
    assert len(json.loads(rdq("dlq", "list", *where, "--where", "order=7", "--json").stdout)) == 1
    patch = '{"rate": 0.12345678901234567890123}'
    run = json.loads(rdq("dlq", "redrive", *where, "--patch", patch, "--yes", "--json").stdout)
    patched = "select count(*) from rdq.payloads where payload @> %s"
    assert (run["matched"], db.execute(patched, [patch]).fetchone()) == (45, (10,))
    rdq("runs", "revert", run["run_id"], "--yes")
    assert (dead.count(), db.execute(patched, [patch]).fetchone()) == (50, (0,))


def test_a_revert_refuses_the_id_of_a_task_before_it_asks(rdq, ids):
    assert "does not exist" in rdq("runs", "revert", ids[0], exits=Exit.NOTHING).stderr


@pytest.mark.parametrize(
    ("text", "encoding"),
    [
        ("{}\n{}", "utf-8"),
        ('task_id;note\r\n"{}";a\r\n{};b\r\n;\r\n', "utf-8-sig"),
        (" Task Id \n-----\n {}\n {}\n(2 rows)\n\n", "utf-8"),
        (" {}\r\r {} \r", "utf-16"),
    ],
)
def test_ids_are_read_as_people_save_them(rdq, dead, ids, text, encoding):
    saved = text.format(ids[0].upper(), ids[1]).encode(encoding)
    for verb, left in (("archive", 48), ("restore", 50), ("redrive", 48)):
        rdq("dlq", verb, "--ids-from", "-", "--yes", stdin=saved)
        assert dead.count() == left


def test_a_bad_line_or_another_filter_changes_nothing(rdq, dead, ids):
    purge = ("dlq", "purge", "--ids-from", "-", "--yes")
    assert "line 2" in rdq(*purge, stdin=f"{ids[0]}\n{ids[1][:20]}", exits=2).stderr
    assert "several ids" in rdq(*purge, stdin=",".join(ids), exits=2).stderr
    assert "--queue" in rdq(*purge, "--queue", "other", stdin=ids[0], exits=2).stderr
    assert dead.count() == 50


def test_the_waiting_tasks_of_a_lane_are_listed_and_cancelled(rdq, db, dead):
    db.execute("select rdq.submit('payments', 'h', 'x', lane => unnest('{a,a,b}'::text[]))")
    listed = rdq("task", "list", "payments", "PENDING", "--lane", "a", "--json")
    assert [row["lane"] for row in json.loads(listed.stdout)] == ["a", "a"]
    rdq("task", "cancel", "--queue", "payments", "--lane", "a", "--yes")
    assert db.execute("select lane from rdq.dead_letters").fetchall() == [("a",), ("a",)]


def test_a_misspelt_field_is_named(rdq, dead, ids):
    where = ("--queue", "payments", "--where")
    assert rdq("dlq", "list", *where, "curency=NOR").stderr.count("the field curency") == 1
    assert "warning" not in rdq("dlq", "list", *where, "currency=SEK").stderr
    refused = rdq("dlq", "purge", *where, "curency=(absent)", "--yes", exits=1)
    assert "no task has the field curency" in refused.stderr
    assert dead.count() == 50


def test_a_field_that_every_task_lacks_is_listed_and_added_with_one_warning(rdq, dead, ids):
    where = ("--queue", "payments", "--where", "country=(absent)")
    for verb in (["list"], ["export"], ["redrive", "--patch", '{"country": "NO"}', "--yes"]):
        done = rdq("dlq", *verb, *where)
        assert (done.stdout + done.stderr).count("no task has the field country") == 1
    assert dead.count() < 50
