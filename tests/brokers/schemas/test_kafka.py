"""Records of Confluent's serializers on a real Kafka: found, patched, and read again."""

import json
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from grpc_tools import protoc

from rdq_brokers.letters import MARKER, Message
from tests.brokers.intakes import PATIENCE
from tests.brokers.kafka_driver import KafkaDriver
from tests.support.commands import ROOT
from tests.support.waiting import wait_until
from tools.brokers.java import java, running
from tools.brokers.kafka import LOGGING, Kafka
from tools.brokers.registry import LOGIN, Registry

PYTHON = ROOT / "build/confluent/bin/python"
FIRST = 2**60  # beyond the whole numbers of a double
FILES = {
    "customer.proto": "message Customer { string name = 1; }",
    "order.proto": """
        import "customer.proto";
        import "google/protobuf/timestamp.proto";
        message Refund {}
        message Order {
          int64 order_no = 1; string currency = 2;
          google.protobuf.Timestamp at = 3; Customer customer = 4;
        }""",
}

pytestmark = [
    pytest.mark.timeout(900),
    pytest.mark.skipif(not PYTHON.exists(), reason="run: make build/confluent/installed"),
]


@pytest.fixture(scope="module")
def kafka():
    with Kafka() as broker:
        yield broker


@pytest.fixture
def registry():
    with Registry() as registry:
        yield registry


@pytest.fixture
def driver(kafka, registry):
    with closing(KafkaDriver(kafka)) as driver:
        driver.settings["registry"] = {"url": registry.url, "basic.auth.user.info": "env:LOGIN"}
        driver.settings["environment"]["LOGIN"] = LOGIN
        driver.join(driver.destination, driver.group)
        yield driver


@pytest.fixture
def confluent(registry, tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).write_text(f'syntax = "proto3"; package shop; {text}')
    known = Path(protoc.__file__).with_name("_proto")
    assert protoc.main(["", f"-I{tmp_path}", f"-I{known}", f"--python_out={tmp_path}", *FILES]) == 0

    def run(kind, lines):
        script, url = (
            Path(__file__).with_name("confluent.py"),
            registry.url.replace("//", f"//{LOGIN}@"),
        )
        command = [PYTHON, "-P", script, tmp_path, kind, url]
        return subprocess.check_output(command, input="\n".join(lines), text=True).splitlines()

    return run


@pytest.fixture
def avro(registry):
    """Makes a record of short texts, and registers its schema."""

    def record(**texts):
        frame = b"\0" + registry.register("orders-value", schema_of(*texts)).to_bytes(4)
        return frame + b"".join(bytes([2 * len(text)]) + text for text in texts.values())

    return record


def schema_of(*names):
    fields = [{"name": name, "type": "string"} for name in names]
    return json.dumps({"type": "record", "name": "Order", "fields": fields})


def bury(driver, bodies):
    failure = [
        ("error", b"ValueError: unknown currency"),
        ("original_topic", driver.destination.encode()),
    ]
    driver.publish(
        driver.source, [Message(body, b"%d" % n, failure) for n, body in enumerate(bodies)]
    )


def orders(confluent, kind, count):
    lines = (json.dumps({"order_no": FIRST + n, "currency": "EURO"}) for n in range(count))
    return [*map(bytes.fromhex, confluent(kind, lines))]


@pytest.mark.parametrize("kind", ["AVRO", "PROTOBUF", "JSON"])
def test_one_patch_mends_two_hundred_records(
    kind, confluent, registry, driver, intake, letters, db
):
    bodies = orders(confluent, kind, 200)
    bury(driver, bodies)
    registry.asked.clear()
    intake(window="1 second")
    letters.wait_for_dead(200)
    common = db.execute("""select field, value from rdq.dlq_in_common('{"queue": "q"}')""")
    assert ("$.currency", '"EURO"') in [*common]
    [(hits,)] = db.execute("select hits from rdq.search(%s, status => 'ALL')", [str(FIRST + 47)])
    [(payload, headers)] = db.execute(
        "select payload, headers from rdq.payloads where task_id = %s", [hits[0]["id"]]
    )
    assert (len(hits), int(payload["order_no"])) == (1, FIRST + 47)
    assert (headers["schema"], headers["schema_type"]) == ("shop.Order", kind)

    letters.redrive(patch={"currency": "EUR"})
    returned = [record.value() for record in driver.wait_for_records(driver.destination, 200)]
    assert len(set(registry.asked)) == len(registry.asked)
    read = [*map(json.loads, confluent(kind, (body.hex() for body in bodies + returned)))]
    mended = sorted(read[200:], key=lambda order: order["order_no"])
    assert mended == [order | {"currency": "EUR"} for order in read[:200]]


def test_a_misfit_is_not_sent_and_an_edit_that_fails_again_is_the_same_task(
    confluent, driver, intake, letters, db
):
    bury(driver, orders(confluent, "AVRO", 1))
    intake()
    [letter] = letters.wait_for_dead(1)
    db.execute("""select rdq.redrive(%s, patch => '{"amount": "free"}')""", [letter.task_id])
    [letter] = letters.wait_for_dead(1)
    assert letter.error_type == "DoesNotFit"
    assert "$.amount must be a number" in letter.message
    assert b"free" not in letters.payloads()[0]

    # It comes back as 5.00, and without its marker.
    db.execute("""select rdq.redrive(%s, patch => '{"amount": 5}')""", [letter.task_id])
    [record] = driver.wait_for_records(driver.destination, 1)
    assert dict(record.headers())[MARKER].endswith(b"/3")
    bury(driver, [record.value()])
    failures = "select count(*) from rdq.attempt where error_type = 'ValueError'"
    wait_until(lambda: db.execute(failures).fetchone() == (2,), PATIENCE)
    assert letters.count() == 1


def test_while_the_registry_refuses_the_intake_waits_and_says_why(
    confluent, registry, driver, intake, letters, db
):
    bodies = [b"\0\0\0\1\0unknown", b"plain", *orders(confluent, "AVRO", 20)]
    registry.fault = 401
    bury(driver, bodies)
    process = intake()
    findings = "select finding from rdq.doctor() where finding like '%%registry%%'"
    wait_until(lambda: db.execute(findings).fetchall(), PATIENCE)
    assert "the schema registry refuses the login" in db.execute(findings).fetchone()[0]
    assert "refuses the login" in process.line("source is down")["reason"]
    check = intake("--check")
    assert (check.process.wait(), "refuses the login" in check.output) == (8, True)

    registry.fault = None
    letters.wait_for_dead(22)
    wait_until(lambda: len(db.execute(findings).fetchall()) == 1, PATIENCE)
    assert "stored as bytes: the registry has no schema 256" in db.execute(findings).fetchone()[0]
    letters.send_back()
    returned = driver.wait_for_records(driver.destination, 22)
    assert sorted(record.value() for record in returned) == sorted(bodies)
    assert "s3cret" not in process.output + check.output + letters.everything()


def test_a_letter_with_an_older_schema_returns_as_its_record(avro, driver, intake, letters, db):
    record = avro(currency=b"EURO", voucher=b"SPRING")
    driver.publish(driver.destination, [Message(record)], partition=0)
    letters.alter(max_attempts=1)
    intake()
    for patch in (None, '{"currency": "EUR"}'):
        [got] = driver.wait_for_records(driver.destination, 1)
        assert got.value() == record
        driver.dead_letter_of(got, avro(currency=b"EURO"))
        [letter] = letters.wait_for_dead(1)
        db.execute("select rdq.redrive(%s, patch => %s)", [letter.task_id, patch])
    [got] = driver.wait_for_records(driver.destination, 1)
    assert (got.value(), letters.count()) == (avro(currency=b"EUR", voucher=b"SPRING"), 1)


def test_a_record_keeps_the_fields_that_an_older_schema_in_spring_kafka_lacks(
    avro, registry, driver, intake, letters, db, tmp_path
):
    driver.close()  # Spring is the group's only member
    older, newer = schema_of("currency"), schema_of("voucher", "currency", "zip")
    told = {f"schema.{registry.register('orders-value', each)}": each for each in (older, newer)}
    told |= {"reader": registry.register("orders-value", older), "brokers": driver.kafka.address}
    told |= {"topic": driver.destination, "group": driver.group}
    options = [f"-D{name}={value}" for name, value in told.items()]
    body, own = avro(voucher=b"SPRING", currency=b"EURO", zip=b"0150"), [("trace", b"abc")]
    driver.publish(driver.destination, [Message(body, b"key", own)])
    letters.alter(max_attempts=1)
    with running([*java("frameworks"), *LOGGING, *options, "SpringAvroConsumer"], tmp_path / "log"):
        intake()
        [letter] = letters.wait_for_dead(1)
        for patch in (None, '{"currency": "SEK"}'):
            db.execute("select rdq.redrive(%s, patch => %s)", [letter.task_id, patch])
            [again] = letters.wait_for_dead(1)
    assert (again.task_id, letters.count()) == (letter.task_id, 1)
    assert "no rate for SEK" in letters.history(letter.task_id)[2].stack
    written = [record.value() for record in driver.wait_for_records(driver.source, 3, "of-letters")]
    assert written == [avro(currency=each) for each in (b"EURO", b"EURO", b"SEK")]
    _, *returned = driver.wait_for_records(driver.destination, 3, "audit")
    patched = avro(voucher=b"SPRING", currency=b"SEK", zip=b"0150")
    assert [record.value() for record in returned] == [body, patched]
    assert [(record.key(), record.headers()[:-1]) for record in returned] == [(b"key", own)] * 2


@pytest.mark.parametrize("has_letter", [False, True])
def test_the_check_finds_protobuf_that_would_stay_raw(has_letter, registry, driver, intake):
    registry.refuses_format = True
    subject = "shop.Order" if has_letter else f"{driver.destination}-value"
    frame = b"\0" + registry.register(subject, "AA==", "PROTOBUF").to_bytes(4)
    bury(driver, [frame + b"\0"] * has_letter)
    check = intake("--check")
    assert check.process.wait() == 8
    assert "would be stored as bytes: the registry does not give" in check.output
