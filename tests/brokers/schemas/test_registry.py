"""Frames, JSON Schema, the registry's answers, and what is stored of a decoded record."""

import json
import ssl
from base64 import b64encode
from contextlib import closing
from types import SimpleNamespace
from uuid import UUID, uuid4

import pytest
import trustme

from rdq_admin.operations.wording import origins
from rdq_brokers import credentials, parcels
from rdq_brokers.adapter import DoesNotFit, RegistryDown, Source
from rdq_brokers.letters import Letter, Message
from rdq_brokers.schemas import registry as client
from rdq_brokers.schemas import wire
from rdq_brokers.schemas.records import Records
from tests.brokers.schemas.conftest import Schemas
from tools.brokers.registry import LOGIN, Registry

ORDER = {"type": "record", "name": "Order", "fields": [{"name": "n", "type": "long"}]}
SOURCE = Source("q", "kafka", "", "dead", {"orders": "orders"})


def taken(records, message):
    """Return a letter's description, payload and origin."""
    letters, [payload], [origin] = parcels.packed(SOURCE, [Letter(message, "0")], records)
    return json.loads(letters)[0], payload, origin


def sent(records, payload, origin, is_edited=False):
    claim = SimpleNamespace(payload=payload, task_id=uuid4(), attempt_no=2, headers={})
    return parcels.outgoing(SOURCE, claim, origin, is_edited, records)


def test_an_unedited_record_returns_byte_for_byte_even_without_a_registry(schemas):
    # A varint with a needless byte, which no encoder would write again.
    message = Message(schemas.frame(ORDER) + b"\x82\0", key=schemas.frame("string") + b"\2k")
    letter, payload, origin = taken(schemas.records, message)
    assert (payload, letter["content_type"]) == (b'{"n":1}', "application/json")
    assert {"schema": "Order", "schema_type": "AVRO"}.items() <= letter["summary"].items()
    assert origins.described(origin) == [("key", '"k"')]
    for records in (schemas.records, None):
        back = sent(records, payload, origin).message
        assert (back.body, back.key) == (message.body, message.key)
    with pytest.raises(DoesNotFit, match="no registry"):
        sent(None, b'{"n": 2}', origin)


def test_a_record_that_was_converted_to_text_is_kept_raw(schemas):
    assert schemas.json(schemas.frame("string") + b"\6" + "\ufffd".encode()) == "\ufffd"
    body = (schemas.frame(ORDER) + b"\xd0\x0f").decode(errors="replace").encode()
    letter, payload, _ = taken(schemas.records, Message(body))
    assert (payload, "converted to text" in letter["summary"]["undecoded"]) == (body, True)


def test_the_database_learns_how_a_record_would_come_back(schemas):
    message = Message(schemas.frame(ORDER) + b"\2")
    _, payload, origin = taken(schemas.records, message)
    assert "payload" not in sent(schemas.records, payload, origin).likeness
    _, raw, raw_origin = taken(None, message)
    assert raw == message.body
    for back in (
        sent(schemas.records, b'{"n": 2.0}', origin),
        sent(schemas.records, raw, raw_origin),
    ):
        expected = [b64encode(p).decode() for p in taken(schemas.records, back.message)[1:]]
        assert [back.likeness["payload"], back.likeness["origin"]] == expected


def test_a_header_may_name_the_schema_by_its_id_or_guid(schemas):
    frame = schemas.frame(ORDER)
    for name in (frame, b"\1" + UUID(int=int.from_bytes(frame)).bytes):
        message = Message(b"\2", headers=[(wire.VALUE, b"\0\0\0\0\0"), (wire.VALUE, name)])
        letter, payload, origin = taken(schemas.records, message)
        assert (payload, "schema_id" in letter["summary"]) == (b'{"n":1}', True)
        back = sent(schemas.records, b'{"n": 2}', origin).message
        assert (back.body, back.headers) == (b"\4", message.headers)


def test_json_stays_as_it_is_and_its_schema_checks_an_edit(schemas):
    money = {"type": "number", "multipleOf": 0.01}
    schema = {"title": "Order", "properties": {"sum": {"$ref": "money.json"}}, "required": ["sum"]}
    frame = schemas.frame(schema | {"additionalProperties": False}, "JSON", **{"money.json": money})
    letter, payload, origin = taken(schemas.records, Message(frame + b'{"sum":"x"}'))
    assert (payload, letter["summary"]["schema"]) == (frame + b'{"sum":"x"}', "Order")
    assert sent(schemas.records, payload, origin).message.body == payload
    assert (
        sent(schemas.records, frame + b'{"sum":19.99}', origin, True).message.body[5:]
        == b'{"sum":19.99}'
    )
    for edit, problem in {
        b'{"sum":"s3cret"}': r'\$\.sum breaks the rule type: "number", by schema',
        b"{}": r"\$\.sum is required",
        b'{"sum":1,"sun":1}': r"\$\.sun is no field",
    }.items():
        with pytest.raises(DoesNotFit, match=problem):
            sent(schemas.records, frame + edit, origin, True)


def test_it_asks_once_for_each_schema_also_for_one_that_is_unknown(schemas):
    frame, asked = schemas.frame(ORDER | {"name": "Once"}), len(schemas.registry.asked)
    for _ in range(3):
        assert schemas.json(frame + b"\2") == {"n": 1}
        assert schemas.why_raw(b"\0\0\1\0\0\2").startswith("the registry has no schema 65536")
        for plain in (b"\0\0\0\0\0\0\0\7", b"\0\xff\0\0\0\0", b"\0\0", b"", None):
            assert schemas.decoded(plain).summary == {}
    assert len(schemas.registry.asked) == asked + 2


def test_an_encrypted_record_is_not_edited(schemas):
    rules = {"domainRules": [{"name": "hide", "type": "ENCRYPT"}]}
    number = schemas.registry.register("secret", json.dumps(ORDER), ruleSet=rules)
    with pytest.raises(DoesNotFit, match="encrypts"):
        schemas.patched(b"\0" + number.to_bytes(4) + b"\2", n=2)


@pytest.mark.parametrize(
    ("fault", "words"),
    [
        (401, "refuses the login"),
        (403, "refuses the login"),
        (404, "is this the URL of a registry"),
        (302, "is this the URL of a registry"),
        (503, "answers HTTP 503"),
        ("drop", "cannot be reached"),
        ("hang", "has not answered"),
    ],
)
def test_without_an_answer_nothing_is_kept_raw(fault, words, monkeypatch):
    monkeypatch.setattr(client, "TIMEOUT", 0.3 if fault == "hang" else 60)
    with Registry() as registry:
        records = Records({"url": registry.url.replace("//", f"//{LOGIN}@")})
        message = Message(b"\0" + registry.register("s", json.dumps(ORDER)).to_bytes(4) + b"\2")
        registry.fault = fault
        for call in (lambda: records.decode(message), records.registry.repeat):
            with pytest.raises(RegistryDown, match=words):
                call()
        registry.fault = None
        records.registry.close()
        monkeypatch.undo()
        with closing(records.registry):
            assert records.decode(message).value == b'{"n":1}'


@pytest.mark.parametrize("habit", ["refuses_format", "forbids_unknown"])
def test_the_habits_of_other_registries_do_not_stop_a_source(habit):
    with Registry() as registry:
        setattr(registry, habit, True)
        records = Records({"url": registry.url, "basic.auth.user.info": LOGIN})
        number = registry.register("s", json.dumps(ORDER))
        with closing(records.registry):
            records.registry.probe()
            known, unknown = (Message(b"\0" + n.to_bytes(4) + b"\2") for n in (number, 99))
            assert records.decode(known).value == b'{"n":1}'
            assert "no schema 99" in records.decode(unknown).summary["undecoded"]


@pytest.mark.parametrize("path", ["/schemas/ids/2", "/subjects/Order/versions/1"])
@pytest.mark.parametrize("also", ["", "/subjects"])
def test_a_forbidden_schema_leaves_only_its_own_records_raw(path, also):
    with Registry() as registry, closing((own := Schemas(registry)).records.registry):
        allowed, forbidden = own.frame(ORDER), own.frame(["Order"], Order=ORDER)
        registry.forbidden = {path, also}
        decoded = own.records.decode(Message(forbidden + b"\0\2"), "orders")
        assert "that this login may read" in decoded.summary["undecoded"]
        assert own.json(allowed + b"\2") == {"n": 1}


def test_an_id_and_its_references_are_those_of_the_context_that_has_the_subject():
    with Registry() as registry, Registry() as context:
        registry.contexts["eu"], own = context, Schemas(registry)
        other = ORDER | {"fields": [{"name": "other", "type": "long"}]}
        frame = own.frame(["Order"], subject="refunds-value", Order=other)
        assert Schemas(context).frame(["Order"], Order=ORDER) == frame
        with closing(own.records.registry):
            assert own.records.decode(Message(frame + b"\0\2"), "refunds").value == b'{"other":1}'
            _, payload, origin = taken(own.records, Message(frame + b"\0\2"))
            assert payload == b'{"n":1}'
            assert sent(own.records, b'{"n":2}', origin).message.body == frame + b"\0\4"


def test_json_schema_follows_its_id_skips_a_pattern_of_java_and_hides_keys(schemas):
    names = {"additionalProperties": {"$ref": "name.json"}}
    schema = {"$id": "https://shop.example/order.json", "properties": {"names": names}}
    frame = schemas.frame(schema, "JSON", **{"name.json": {"type": "string", "pattern": r"\p{L}"}})
    assert schemas.records.encode(Message(frame), b'{"names":{"a":"b"}}').startswith(frame)
    for edit, problem in ((b'{"names":{"s3cret":1}}', r"\$\.names\.\* "), (b"NaN", "not JSON")):
        with pytest.raises(DoesNotFit, match=problem):
            schemas.records.encode(Message(frame), edit)


def test_certificates_work_both_ways(tmp_path):
    authority, tls = trustme.CA(), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority.issue_cert("127.0.0.1").configure_cert(tls)
    authority.configure_trust(tls)
    tls.verify_mode = ssl.CERT_REQUIRED
    authority.cert_pem.write_to_path(tmp_path / "ca")
    authority.issue_cert("intake").private_key_and_cert_chain_pem.write_to_path(tmp_path / "own")
    with Registry(tls) as registry:
        settings = {"url": registry.url, "basic.auth.user.info": LOGIN}
        for name, file in {"ssl.ca.location": "ca", "ssl.certificate.location": "own"}.items():
            with pytest.raises(RegistryDown, match="cannot be reached"):
                client.Registry(settings).probe()
            settings[name] = str(tmp_path / file)
        with closing(client.Registry(settings)) as trusted:
            trusted.probe()


def test_its_secrets_are_removed_from_errors():
    settings = {
        "url": "https://a:in-the-url@host",
        "basic.auth.user.info": LOGIN,
        "bearer.auth.token": "a-long-token",
    }
    source = Source("q", "kafka", "", "dead", registry=settings)
    assert credentials.without(source, f"in-the-url {LOGIN} a-long-token") == " ".join(
        ["[hidden]"] * 3
    )
