"""What is stored and sent for a Kafka letter, given the record that it names."""

import json
from dataclasses import replace
from types import SimpleNamespace
from uuid import UUID

import pytest

from rdq_brokers import copies, parcels
from rdq_brokers.adapter import Rejected, Source
from rdq_brokers.letters import MARKER, Absent, Letter, Message, Place
from rdq_brokers.schemas import wire

AVRO = b"\0\0\0\0\7\xd0\x0f"
AS_TEXT = AVRO.decode(errors="replace").encode()
WHOLE, PART, EDIT = b'{"id": 7, "total": 1.10}', b'{"id":7,"count":0}', b'{"id": 8}'
ALL_ALLOWED = {"allow_changed": True, "allow_tombstones": True}
SOURCE = Source("q", "kafka", "", "dead", {"orders": "orders", "retry": "orders"})


def naming(topic):
    said = {"topic": topic.encode(), "partition": bytes(4), "offset": bytes(8)}
    return [(f"kafka_dlt-original-{name}", value) for name, value in said.items()]


def letter(body, key=b"k", *headers, of="orders"):
    return Letter(Message(body, key, [*headers, *naming(of)]), "dead/0/0", 20.0)


def record(body, key=b"k", *headers, time=10.0):
    return Letter(Message(body, key, [*headers]), None, time)


def stamp(seconds):
    return ("kafka_dlt-original-timestamp", (seconds * 1000).to_bytes(8))


def reader(**topics):
    held = {Place(topic, 0, 0): each for topic, each in topics.items()}
    return lambda places: {place: held.get(place, Absent.GONE) for place in places}


def taken(dead, read):
    described, [payload], [origin] = parcels.packed(SOURCE, [dead], None, read)
    return json.loads(described)[0], payload, origin


def sent(dead, then, now, edit=None, **options):
    """Take a letter in with one reader; return its message by another, or the refusal."""
    said, payload, origin = taken(dead, then)
    claim = SimpleNamespace(
        payload=edit or payload, task_id=UUID(said["id"]), attempt_no=2, headers=said["summary"]
    )
    source = replace(SOURCE, options=dict.fromkeys(ALL_ALLOWED, False) | options)
    outgoing = parcels.outgoing(source, claim, origin, bool(edit))
    return copies.verdicts(source, [(claim, outgoing)], now)[0] or outgoing.message


@pytest.mark.parametrize(
    ("dead", "original"),
    [
        (letter(PART), record(WHOLE)),
        (letter(PART, None), record(WHOLE, None)),
        (letter(AS_TEXT), record(AVRO)),
        (letter(AS_TEXT), record(AS_TEXT)),
        (letter(None), record(AVRO)),
        (letter(None), record(None)),
        (letter(b"null"), record(None)),
        (letter(WHOLE.replace(b" ", b""), None), record(WHOLE)),
        (letter(AVRO), record(AVRO, time=30)),
        (letter(PART, b"k", stamp(30)), record(WHOLE, time=30)),
        (letter(b"a", b"k", (wire.VALUE, b"old")), record(b"ab", b"k", (wire.VALUE, b"new"))),
    ],
)
def test_the_record_returns_whether_it_was_read_at_the_intake_or_only_now(dead, original):
    read = reader(dead=dead, orders=original)
    assert sent(dead, read, reader()) == sent(dead, None, read) == original.message
    assert sent(dead, None, read, **ALL_ALLOWED) == original.message
    assert sent(dead, read, reader(), EDIT) == replace(original.message, body=EDIT)
    assert taken(dead, read)[0]["id"] == taken(dead, None)[0]["id"]


@pytest.mark.parametrize(
    ("dead", "original", "option"),
    [
        (letter(AVRO, b"other"), record(AVRO), "allow_changed"),
        (letter(PART), record(WHOLE, time=30), "allow_changed"),
        (letter(PART, b"k", stamp(9)), record(WHOLE), "allow_changed"),
        (letter(PART, b"k", (MARKER, b"task/2")), record(WHOLE), "allow_changed"),
        (letter(PART), record(None), "allow_changed"),
        (letter(b"[" * 100_000, None), record(WHOLE), "allow_changed"),
        (letter(PART), Absent.GONE, "allow_changed"),
        (letter(AVRO), Absent.GONE, "allow_changed"),
        (letter(AS_TEXT), Absent.FORBIDDEN, "allow_changed"),
        (letter(None), Absent.GONE, "allow_tombstones"),
    ],
)
def test_without_its_record_a_letter_is_kept_and_refused_until_it_is_allowed(
    dead, original, option
):
    read = reader(dead=dead, orders=original)
    for then in (read, None):
        assert f"set {option} = true" in str(sent(dead, then, read))
        assert sent(dead, then, read, **{option: True}).body == dead.message.body
        assert sent(dead, then, read, b"given whole").body == b"given whole"


@pytest.mark.parametrize("original", [record(WHOLE), Absent.GONE])
@pytest.mark.parametrize("in_source", [letter(PART), letter(WHOLE), Absent.GONE])
def test_a_patch_of_a_copy_is_refused_until_it_is_allowed(original, in_source):
    read = reader(dead=in_source, orders=original)
    assert "allow_changed" in str(sent(letter(PART), None, read, EDIT))
    assert sent(letter(PART), None, read, EDIT, allow_changed=True).body == EDIT


def test_a_patch_of_a_faithful_copy_is_sent():
    dead = letter(WHOLE.replace(b" ", b""))
    assert sent(dead, None, reader(dead=dead, orders=record(WHOLE)), EDIT).body == EDIT


def test_no_setting_makes_a_tombstone_of_a_record_that_has_a_value():
    read = reader(orders=record(AVRO, time=30))
    assert "has lost the value" in str(sent(letter(None), read, read, **ALL_ALLOWED))


@pytest.mark.parametrize(
    ("dead", "why"),
    [
        (letter("a text with \ufffd\n".encode()), Absent.GONE),
        (letter(PART, b"k", ("kafka_dlt-original-consumer-group", b"connect-sink")), Absent.GONE),
        (letter(PART), Absent.FORBIDDEN),
    ],
)
def test_a_letter_is_sent_if_it_can_lack_no_field_or_the_intake_may_not_look(dead, why):
    read = reader(orders=why)
    assert sent(dead, read, read).body == dead.message.body


@pytest.mark.parametrize("silent", ["dead", "orders"])
def test_a_copy_waits_for_a_topic_that_does_not_answer(silent):
    topics = {"dead": letter(PART), "orders": record(WHOLE), silent: Absent.UNAVAILABLE}
    assert type(sent(letter(PART), None, reader(**topics), **ALL_ALLOWED)) is Rejected


def test_a_record_of_a_retry_topic_is_followed_but_not_one_that_was_replayed():
    retry = record(PART, b"k", *naming("orders"), *naming("earlier-retry"), time=15)
    read = reader(retry=retry, orders=record(WHOLE, b"k", *naming("orders")))
    assert sent(letter(PART, of="retry"), read, read) == Message(WHOLE, b"k", [])


def test_a_letter_gets_no_topic_read_that_its_source_does_not_name():
    said, payload, _ = taken(letter(PART, of="salaries"), reader(salaries=record(WHOLE)))
    assert (payload, said["summary"]["record"]) == (PART, "forbidden")


@pytest.mark.parametrize(
    ("topic", "payload"), [("invoices", PART), ("invoices-retry", PART), ("orders-retry-0", WHOLE)]
)
def test_headers_that_a_record_has_inherited_do_not_lead_to_another_consumers(topic, payload):
    source = replace(SOURCE, return_to={"orders": "orders", topic: topic})
    read = reader(orders=record(WHOLE), **{topic: record(PART, b"k", *naming("orders"), time=15)})
    assert parcels.packed(source, [letter(PART, of=topic)], None, read).payloads == [payload]


def test_without_a_key_a_wrong_offset_does_not_replace_a_letter_by_its_neighbour():
    read = reader(orders=record(WHOLE, None))
    said, payload, _ = taken(letter(EDIT, None), read)
    assert (payload, said["summary"]["record"]) == (EDIT, "different")
    assert taken(letter(EDIT, None, stamp(10)), read)[1] == WHOLE


def test_a_letter_that_lacks_the_key_may_spell_its_numbers_otherwise():
    dead = letter(json.dumps(json.loads(WHOLE)).encode(), None)
    assert sent(dead, None, reader(orders=record(WHOLE))) == Message(WHOLE, b"k", [])


@pytest.mark.parametrize(
    ("body", "original", "may_differ"),
    [
        (PART, Absent.FORBIDDEN, True),
        (PART, Absent.GONE, True),
        (b"text", record(WHOLE, b"other"), True),
        (b"text", Absent.GONE, False),
        (PART, Absent.UNAVAILABLE, False),
        (PART, record(WHOLE), False),
    ],
)
def test_recovery_is_told_of_a_copy_that_nobody_has_allowed(body, original, may_differ):
    read, allowed = reader(orders=original), replace(SOURCE, options=ALL_ALLOWED)
    assert ("may_differ" in taken(letter(body), read)[0]) == may_differ
    assert "may_differ" not in parcels.packed(allowed, [letter(body)], None, read).letters


@pytest.mark.parametrize("shared", [[], [(MARKER, b"of-an-earlier-stage/2")]])
@pytest.mark.parametrize(
    ("ours", "theirs"),
    [
        (b'{"payment": 2}', b'{"payment": 0}'),
        (b'{"total": 2}', b'{"total": 2.5}'),
        (b'{"id": "2"}', b'{"id": 0}'),
        (b'{"id": 9007199254740993}', b'{"id": 9007199254740992}'),
        (b'{"paid": true}', b'{"paid": false}'),
        (b'{"coupon": "A"}', b'{"coupon": null}'),
        (b'{"items": [{"id": 2}]}', b'{"items": [{"id": 0}]}'),
        (b'{"items": [1, 2]}', b'{"items": [1]}'),
        (b'{"refund": 2}', b'{"payment": 2}'),
        (b"[2]", b"[0]"),
        (b"2", b"20"),
        (b"payment 1", b"payment 10"),
        (b"ann,bob", b"bob,ann"),
        (b"<payment>2</payment>", b"<payment>0</payment>"),
        (b"\x08\x02", b"\x08\x01"),
        (AVRO, AVRO[:-1] + b"\x01"),
        (AS_TEXT, AVRO[:-1] + b"\x01"),
        (b'\0\0\0\0\1{"id": 2}', b'\0\0\0\0\2{"id": 0}'),
        pytest.param(b"[" * 100_000 + b"2", b"[" * 100_000 + b"0", id="deep"),
    ],
)
def test_an_equal_key_does_not_replace_a_letter_by_its_neighbour(ours, theirs, shared):
    dead = letter(ours, b"k", *shared)
    read = reader(dead=dead, orders=record(theirs, b"k", *shared))
    said, payload, _ = taken(dead, read)
    assert (payload, said["summary"]["record"], said["may_differ"]) == (ours, "different", True)
    assert sent(dead, None, read, allow_changed=True).body == ours


@pytest.mark.parametrize(
    ("ours", "theirs"),
    [
        (b'{"total": 2.0, "id": "7", "count": 0}', b'{"total": 2, "id": 7, "count": null}'),
        (b'{"id": 9007199254740992}', b'{"id": 9007199254740993}'),
        (b'{"at": "2026-01-02T03:00:00.000Z"}', b'{"at": "2026-01-02T04:00:00+01:00"}'),
        (b'{"items": [{"id": 2}]}', b'{"items": [{"id": 2, "size": 1}]}'),
        (json.dumps({"culprit": WHOLE.decode()}).encode(), WHOLE),
        (b"<o><id>2</id></o>", b"<o> <id>2</id> <zip>1</zip> </o>"),
        (b"\x08\x02", b"\x08\x02\x10\x01"),
        (b"Order(id=7)", WHOLE),
        (b"[object Object]", WHOLE),
        (PART, AVRO),
    ],
)
def test_a_copy_that_only_lacks_or_respells_something_is_replaced_by_its_record(ours, theirs):
    assert taken(letter(ours), reader(orders=record(theirs)))[1] == theirs
