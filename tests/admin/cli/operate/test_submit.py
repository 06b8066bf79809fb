"""``rdq-runner submit`` stores what was meant, or nothing."""

import json
from datetime import timedelta
from uuid import UUID, uuid4

import pytest

ORDER = '{"name": "Zoë", "amount": 19.90}'


@pytest.fixture
def stored(db, queue):
    def tasks():
        query = "select payload, rdq._content_type(content_type) from rdq.task order by created_at"
        return db.execute(query).fetchall()

    return tasks


def test_the_payload_comes_from_an_argument_a_file_or_standard_input(rdq, stored, tmp_path):
    (file := tmp_path / "order.json").write_text(ORDER, encoding="utf-16")
    rdq("submit", "q", "h", ORDER)
    rdq("submit", "q", "h", "--payload-file", file)
    rdq("submit", "q", "h", stdin=ORDER.encode("utf-8-sig"))
    rdq("submit", "q", "h", "-", stdin=ORDER)
    assert stored() == [(ORDER.encode(), "application/json")] * 4


def test_other_types_are_stored_byte_for_byte(rdq, stored):
    rdq("submit", "q", "h", "--content-type", "image/png", stdin=b"\xff\xfe\0\x89")
    rdq("submit", "q", "h", "")
    assert stored() == [(b"\xff\xfe\0\x89", "image/png"), (b"", "application/octet-stream")]


def test_the_options_reach_the_task_and_only_its_id_is_printed(rdq, db, queue):
    options = "--lane acme --header a=b=c --run-at 5m --give-up-at 2h --max-attempts 3"
    done = rdq("submit", "q", "h", "{}", *options.split(), "--handler-version", "v2")
    [(*values, delay, deadline)] = db.execute(
        "select lane, headers, max_attempts, handler_version, run_at - created_at,"
        " give_up_at - run_at from rdq.task where id = %s",
        [UUID(done.stdout.strip())],
    )
    assert values == ["acme", {"a": "b=c"}, 3, "v2"]
    assert [round(span / timedelta(minutes=5)) for span in (delay, deadline)] == [1, 23]


def test_a_repeated_submit_says_that_nothing_is_new(rdq, stored):
    for option, outcome in {"--task-id": "known", "--dedupe-key": "joined"}.items():
        words = ["submit", "q", "h", "{}", option, uuid4(), "--json"]
        first, second = rdq(*words), rdq(*words)
        assert json.loads(second.stdout) == {**json.loads(first.stdout), "outcome": outcome}
        assert (first.stderr, "nothing was changed" in second.stderr) == ("", True)
    assert len(stored()) == 2


def test_a_mistake_is_named_and_nothing_is_stored(rdq, stored, queue):
    queue.alter(max_payload_bytes=1024)
    for words, stdin, status, said in [
        (["q", "h", "{order: 1}"], None, 1, "the payload is not JSON: Expecting property name"),
        (["q", "h"], "", 1, "standard input is empty"),
        (["q", "h"], '"Zoë"'.encode("cp1252"), 1, "line 1 is not UTF-8"),
        (["q", "h", "--payload-file", "none.json"], None, 1, "none.json: cannot be read"),
        (["q", "h", "{}", "--payload-file", "-"], "{}", 2, "not both"),
        (["q", "h", "1" * 1025], None, 1, "max_payload_bytes with 'rdq-runner queue alter'"),
        (["q", "h"], "x" * 5_000_000, 1, 'queue "q" accepts at most 1024'),
        (["q", "Charge", "{}"], None, 1, "handler is not a valid name"),
        (["nope", "h", "{}"], None, 4, "create the queue: rdq-runner queue create nope"),
    ]:
        assert said in rdq("submit", *words, stdin=stdin, exits=status).stderr
    assert stored() == []
