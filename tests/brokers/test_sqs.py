"""SQS: the contract, and its own traps. Where moto is more lenient, the requests are asserted."""

import json
from contextlib import ExitStack, closing
from dataclasses import replace
from itertools import count
from uuid import uuid4

import psycopg
import pytest

from rdq_brokers import formats
from rdq_brokers.adapter import Rejected, Source, Unconfirmed, Unread, Unroutable
from rdq_brokers.adapters.sqs import Broker
from rdq_brokers.letters import MARKER, Message, Outgoing
from tests.brokers.contract import Contract, HandWritten, consumed, numbered
from tests.brokers.intakes import PATIENCE
from tests.support.waiting import wait_until
from tools.brokers.sqs import ARN, ENVIRONMENT, SQS, error

MAX_BYTES = 1_048_576
HOUR = 3600
TEN = [(f"a{n}", b"String\0x") for n in range(10)]


def attributes_of(message):
    attributes = {}
    for name, encoded in message.headers:
        kind, _, value = encoded.partition(b"\0")
        is_binary = kind.startswith(b"Binary")
        content = {"BinaryValue": value} if is_binary else {"StringValue": value.decode()}
        attributes[name] = {"DataType": kind.decode(), **content}
    return attributes


def message_of(received):
    headers = [
        (name, a["DataType"].encode() + b"\0" + (a.get("BinaryValue") or a["StringValue"].encode()))
        for name, a in sorted(received.get("MessageAttributes", {}).items())
    ]
    group = received["Attributes"].get("MessageGroupId")
    return Message(received["Body"].encode(), group and group.encode(), headers)


class Driver:
    """A queue whose redrive policy moves a message to the source after one failure."""

    def __init__(self, server, closed_port, suffix):
        self.closed_port = closed_port
        self.server, self.sqs = server, server.client
        self.destination = f"orders-{uuid4().hex[:8]}{suffix}"
        self.source = f"dead-{self.destination}"
        self.secrets = [ENVIRONMENT["AWS_SECRET_ACCESS_KEY"], "not-the-secret"]
        self.settings = {
            "broker": "sqs",
            "url": server.url,
            "from": self.source,
            "return_to": [self.destination],
            "environment": ENVIRONMENT,
        }
        self.arrived = []
        fifo = {"FifoQueue": "true", "ContentBasedDeduplication": "true"} if suffix else {}
        policy = json.dumps({"deadLetterTargetArn": ARN + self.source, "maxReceiveCount": 1})
        self.source_url = self.create(self.source, VisibilityTimeout="3", **fifo)
        self.url = self.create(
            self.destination, VisibilityTimeout="0", RedrivePolicy=policy, **fifo
        )

    def create(self, name, **attributes):
        return self.sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]

    def message(self, body, *headers):
        return Message(body, b"customer-7" if self.url.endswith(".fifo") else None, list(headers))

    def awkward(self):
        return [
            self.message(" größe \t\r\n \U0001f4a5 <&> ".encode()),
            self.message(
                b"types",
                ("binary", b"Binary\0\0\xff\0"),
                ("image", b"Binary.png\0\x89PNG"),
                ("label", "String.größe\0ü".encode()),
                ("number", b"Number.float\0" + b"1" * 38),
            ),
            self.message(
                b"hostile", ("long", b"String\0" + b"x" * 200_000), ("rdq.lane", b"String\0'; --")
            ),
            self.message(b"ten", *TEN),
            self.message(b"x" * MAX_BYTES),
            Message(b"a fair queue", b"tenant-1", []),
        ]

    def mistakes(self):
        nobody = f"127.0.0.1:{self.closed_port}"
        stranger = {
            "client": {"aws_access_key_id": "stranger", "aws_secret_access_key": "env:SECRET"},
            "environment": {**ENVIRONMENT, "SECRET": "not-the-secret"},
        }
        return [
            (stranger, "InvalidClientTokenId"),
            ({"url": f"http://{nobody}"}, nobody),
            ({"from": "nowhere"}, "there is no queue nowhere"),
            ({"return_to": ["nowhere"]}, "there is no queue nowhere"),
        ]

    def publish(self, messages, url=None):
        size = 10 if all(len(message.body) < 1000 for message in messages) else 1
        ids = set()
        for start in range(0, len(messages), size):
            entries = [
                {
                    "Id": str(n),
                    "MessageBody": m.body.decode(),
                    "MessageAttributes": attributes_of(m),
                }
                | ({"MessageGroupId": m.key.decode()} if m.key else {})
                for n, m in enumerate(messages[start : start + size])
            ]
            answer = self.sqs.send_message_batch(QueueUrl=url or self.url, Entries=entries)
            ids |= {sent["MessageId"] for sent in answer["Successful"]}
        return ids

    def pull(self, **options):
        return self.sqs.receive_message(
            QueueUrl=self.url,
            MaxNumberOfMessages=10,
            MessageAttributeNames=["All"],
            MessageSystemAttributeNames=["All"],
            VisibilityTimeout=HOUR,
            **options,
        ).get("Messages", [])

    def finish(self, found, *, fails):
        entries = [{"Id": str(n), "ReceiptHandle": m["ReceiptHandle"]} for n, m in enumerate(found)]
        if entries and fails:
            entries = [{**entry, "VisibilityTimeout": 0} for entry in entries]
            self.sqs.change_message_visibility_batch(QueueUrl=self.url, Entries=entries)
        elif entries:
            self.sqs.delete_message_batch(QueueUrl=self.url, Entries=entries)

    def fail(self, ids):
        """SQS moves a message when it would be received once too often."""

        def have_moved():
            found = self.pull()
            self.arrived += [m for m in found if m["MessageId"] not in ids]
            self.finish([m for m in found if m["MessageId"] in ids], fails=True)
            counts = self.sqs.get_queue_attributes(QueueUrl=self.url, AttributeNames=["All"])
            names = ("ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible")
            return sum(int(counts["Attributes"][name]) for name in names) == len(self.arrived)

        wait_until(have_moved, PATIENCE)

    def dead_letter(self, messages):
        self.fail(self.publish(messages))

    def take(self):
        """Return what has arrived. A long poll spares moto fifty requests a second."""
        found, self.arrived = self.arrived or self.pull(WaitTimeSeconds=1), []
        return found

    def consume(self, *, fails):
        found = self.take()
        self.finish(found, fails=fails)
        if fails and found:
            self.fail(set())
        return [message_of(received) for received in found]

    def serve(self, fails):
        for received in self.take():
            self.finish([received], fails=fails(message_of(received).body))
        self.fail(set())

    def requests(self, action):
        return [body for name, body in self.server.requests if name == action]

    def entries(self):
        return [entry for body in self.requests("SendMessageBatch") for entry in body["Entries"]]

    def park(self, message, **headers):
        added = [(name, b"String\0" + value.encode()) for name, value in headers.items()]
        self.publish([replace(message, headers=[*message.headers, *added])], self.source_url)

    def drop(self):
        self.sqs.set_queue_attributes(QueueUrl=self.url, Attributes={"MessageRetentionPeriod": "1"})

    def stop(self):
        self.server.stop()

    def start(self):
        self.server.start()


@pytest.fixture(scope="module")
def sqs_server():
    with SQS() as server:
        yield server


@pytest.fixture
def driver(sqs_server, closed_port, request):
    driver = Driver(sqs_server, closed_port, getattr(request, "param", ""))
    yield driver
    sqs_server.instead.clear()
    for url in (driver.url, driver.source_url):
        driver.sqs.delete_queue(QueueUrl=url)
    sqs_server.requests.clear()


@pytest.fixture
def adapter(driver):
    """Makes an adapter, checked as the loop does it. The requests are recorded from then on."""
    with ExitStack() as stack:

        def make(**settings):
            settings = {"return_to": {driver.destination: driver.destination}, **settings}
            source = Source("q", "sqs", driver.server.url, driver.source, **settings)
            broker = stack.enter_context(closing(Broker(source)))
            broker.check()
            driver.server.requests.clear()
            return broker

        yield make


def trips(driver, *messages):
    return [Outgoing(m, driver.destination, f"task/{n}") for n, m in zip(count(2), messages)]


def kinds(outcomes):
    return [outcome and type(outcome) for outcome in outcomes]


def has_passed(progress, ends):
    return all(progress.acknowledged[name] >= end for name, end in ends.items())


class TestContract(Contract):
    pass


@pytest.mark.thorough(reason="repeats: the styles that Kafka and RabbitMQ are tested with")
class TestHandWritten(HandWritten):
    pass


def test_the_origin_is_asked_for_and_read_from_the_source_arn(driver, adapter):
    driver.dead_letter(numbered(driver, range(1)))
    [letter] = adapter().receive(0)
    [request] = driver.requests("ReceiveMessage")
    assert request["MessageSystemAttributeNames"] == request["MessageAttributeNames"] == ["All"]
    assert (letter.failure.origin, letter.failure.type) == (driver.destination, "maxReceiveCount")


def test_the_redrive_policy_is_believed_and_a_framework_s_attributes_stay(driver, adapter):
    message = driver.message(
        b'{"Headers": {"NServiceBus.FailedQ": "billing"}}',
        ("MT-Fault-InputAddress", b"String\0amazonsqs://eu-west-1/billing"),
        ("MT-Reason", b"String\0fault"),
    )
    driver.dead_letter([message])
    [letter] = adapter().receive(0)
    failure, kept = formats.read("sqs", letter, letter.readable)
    assert (failure.type, failure.origin, kept) == ("maxReceiveCount", driver.destination, message)


def test_an_error_of_lambda_is_read_and_is_not_sent_back(driver, adapter):
    written = [
        ("ErrorCode", b"Number\x00200"),
        ("ErrorMessage", b"String\0Task timed out after 3.00 seconds"),
        ("RequestID", b"String\0" + str(uuid4()).encode()),
    ]
    driver.publish([driver.message(b"{}", *written)], driver.source_url)
    [letter] = adapter().receive(0)
    failure, message = formats.read("sqs", letter, letter.readable)
    assert (failure.type, failure.message) == ("Lambda 200", "Task timed out after 3.00 seconds")
    assert (failure.origin, message) == (None, driver.message(b"{}"))


def test_the_marker_is_left_out_where_it_would_be_the_eleventh_or_too_large(driver, adapter):
    driver.sqs.set_queue_attributes(QueueUrl=driver.url, Attributes={"MaximumMessageSize": "1024"})
    room = 1024 - len(f"{MARKER}Stringtask/2")
    messages = [
        driver.message(b"nine", *TEN[:9]),
        driver.message(b"ten", *TEN),
        driver.message(b"x" * room),
        driver.message(b"x" * (room + 1)),
    ]
    assert adapter().send(trips(driver, *messages)) == [None] * 4
    sent = [entry["MessageAttributes"] for entry in driver.entries()]
    assert [(len(a), MARKER in a) for a in sent] == [(10, True), (10, False), (1, True), (0, False)]


def test_a_message_with_ten_attributes_still_joins_its_task(driver, intake, letters):
    letters.alter(max_attempts=2)
    driver.dead_letter([message := driver.message(b"ten", *TEN)])
    intake()
    [letter] = letters.wait_for_dead(1)
    letters.send_back()
    assert consumed(driver, 2, fails=True) == [message] * 2
    letters.wait_for("DEAD", letter.task_id, seconds=PATIENCE)
    assert (letters.count(), letters.outcomes(letter.task_id)) == (1, ["FAILED"] * 3)


@pytest.mark.parametrize("driver", [".fifo"], indirect=True)
def test_a_fifo_message_keeps_its_group_and_is_deduplicated_by_its_trip(driver, adapter):
    driver.dead_letter([driver.message(b"order")])
    broker = adapter()
    [letter] = broker.receive(0)
    second, third = trips(driver, letter.message, letter.message)
    assert [broker.send([trip]) for trip in (second, second, third)] == [[None]] * 3
    assert [(e["MessageGroupId"], e["MessageDeduplicationId"]) for e in driver.entries()] == [
        ("customer-7", marker) for marker in ("task/2", "task/2", "task/3")
    ]
    markers = [dict(message.headers)[MARKER] for message in consumed(driver, 2)]
    assert markers == [b"String\0task/2", b"String\0task/3"]
    assert "has no group" in str(broker.send(trips(driver, Message(b"order")))[0])


def test_a_standard_queue_gets_the_trace_header_and_no_deduplication_id(driver, adapter):
    trace = {"AWSTraceHeader": {"DataType": "String", "StringValue": "Root=1-5759e988-bd862e3f"}}
    driver.sqs.send_message(
        QueueUrl=driver.source_url, MessageBody="x", MessageSystemAttributes=trace
    )
    broker = adapter()
    assert broker.send(trips(driver, broker.receive(0)[0].message)) == [None]
    [entry] = driver.entries()
    assert entry["MessageSystemAttributes"] == trace
    assert "MessageDeduplicationId" not in entry


def test_a_request_has_at_most_ten_entries_and_one_mebibyte_with_attributes(driver, adapter):
    broker = adapter()
    assert broker.send(trips(driver, *numbered(driver, range(23)))) == [None] * 23
    # Two would fit if the characters were counted, or if the attributes were not.
    large = driver.message("é".encode() * 150_000, ("a", b"Binary\0" + b"x" * 230_000))
    assert broker.send(trips(driver, large, large)) == [None] * 2
    sizes = [len(body["Entries"]) for body in driver.requests("SendMessageBatch")]
    assert sizes == [10, 10, 3, 1, 1]


def test_letters_are_held_and_deleted_ten_at_a_time(driver, adapter):
    driver.publish(numbered(driver, range(23)), driver.source_url)
    driver.sqs.set_queue_attributes(
        QueueUrl=driver.source_url, Attributes={"VisibilityTimeout": "900"}
    )
    broker = adapter()
    held = []
    wait_until(lambda: held.extend(broker.receive(0)) or len(held) == 23, PATIENCE)
    broker.keep_alive(held)
    broker.keep_alive(held)
    assert broker.backlog().lag == 23
    broker.acknowledge(held)
    for action in ("ChangeMessageVisibilityBatch", "DeleteMessageBatch"):
        assert [len(body["Entries"]) for body in driver.requests(action)] == [10, 10, 3]
    assert broker.backlog().lag == 0


def test_letters_stay_invisible_and_undeleted_while_postgresql_is_down(driver, intake, own_server):
    process = intake(dsn=own_server.dsn())
    wait_until(lambda: process.metric("rdq_source_up"), PATIENCE)
    # An intake that knows of the outage receives nothing, so it must hold the letter before.
    with closing(psycopg.connect(own_server.dsn())) as blocker:
        blocker.execute("lock table rdq.task in share mode")
        driver.publish(numbered(driver, range(1)), driver.source_url)
        wait_until(lambda: driver.requests("ChangeMessageVisibilityBatch"), PATIENCE)
        own_server.stop("immediate")
    driver.server.requests.clear()
    wait_until(lambda: len(driver.requests("ChangeMessageVisibilityBatch")) >= 2, PATIENCE)
    extended = driver.requests("ChangeMessageVisibilityBatch")
    assert {entry["VisibilityTimeout"] for body in extended for entry in body["Entries"]} == {3}
    assert driver.requests("DeleteMessageBatch") == []
    own_server.start()
    wait_until(lambda: driver.requests("DeleteMessageBatch"), PATIENCE)


def test_each_entry_of_a_request_that_fails_in_part_has_its_own_outcome(driver, adapter):
    failures = [
        ("InvalidParameterValue", True),
        ("RequestThrottled", True),
        ("InternalError", False),
    ]

    def fail_three(body):
        first, *others = body["Entries"]
        status, answer = driver.server.answer("SendMessageBatch", {**body, "Entries": [first]})
        failed = [
            {"Id": entry["Id"], "Code": code, "SenderFault": is_ours}
            for entry, (code, is_ours) in zip(others, failures, strict=True)
        ]
        return status, {**answer, "Failed": failed[::-1]}

    driver.server.instead["SendMessageBatch"] = fail_three
    outcomes = adapter().send(trips(driver, *numbered(driver, range(4))))
    assert kinds(outcomes) == [None, Unroutable, Rejected, Unconfirmed]
    assert "InvalidParameterValue" in str(outcomes[1])


@pytest.mark.parametrize(
    ("status", "code", "kind"),
    [
        (403, "AccessDenied", Unroutable),
        (400, "KmsThrottled", Rejected),
        (403, "ExpiredToken", Rejected),
        (500, "InternalError", Unconfirmed),
    ],
)
def test_a_request_that_fails_is_not_repeated_and_spares_the_next(
    driver, adapter, status, code, kind
):
    def fail_once(_):
        del driver.server.instead["SendMessageBatch"]
        return status, error(code, "no")

    driver.server.instead["SendMessageBatch"] = fail_once
    outcomes = adapter().send(trips(driver, *numbered(driver, range(11))))
    assert kinds(outcomes) == [kind] * 10 + [None]
    assert len(driver.requests("SendMessageBatch")) == 2


def test_a_missing_queue_is_permanent_and_an_outage_is_transient(driver, adapter):
    broker = adapter()
    fine, other = trips(driver, *numbered(driver, range(2)))
    assert kinds(broker.send([replace(other, destination="nowhere"), fine])) == [Unroutable, None]
    driver.stop()
    try:
        assert kinds(broker.send([other])) == [Rejected]
    finally:
        driver.start()


def test_a_stale_receipt_is_no_error_and_a_failed_deletion_is_one(driver, adapter):
    driver.dead_letter(numbered(driver, range(1)))
    broker = adapter()
    [letter] = broker.receive(0)
    broker.acknowledge([replace(letter, receipt="stale")])
    failed = {"Failed": [{"Id": "0", "Code": "InternalError", "SenderFault": False}]}
    driver.server.instead["DeleteMessageBatch"] = lambda _: (200, failed)
    with pytest.raises(RuntimeError, match="did not delete a letter: InternalError"):
        broker.acknowledge([letter])


def test_an_edited_payload_that_sqs_cannot_carry_is_refused_and_spares_the_others(driver, adapter):
    bodies = [b"", None, b"a\0b", b"\xff", b"\x1b", "\uffff".encode(), b"x" * (MAX_BYTES + 1)]
    *outcomes, fine = adapter().send(trips(driver, *map(driver.message, [*bodies, b"fine"])))
    assert (kinds(outcomes), fine) == ([Unroutable] * len(bodies), None)
    assert all("SQS cannot carry the payload" in str(outcome) for outcome in outcomes[:-1])
    assert f"has {MAX_BYTES + 1} bytes" in str(outcomes[-1])
    assert [entry["MessageBody"] for entry in driver.entries()] == ["fine"]


def test_a_consumer_has_passed_a_message_only_once_its_queue_was_empty(driver, adapter):
    broker = adapter()
    driver.publish(numbered(driver, range(11)))
    assert broker.consumer(driver.destination) is None
    driver.pull()
    busy = broker.consumer(driver.destination)
    assert not has_passed(busy, busy.ends)
    driver.pull()
    assert has_passed(broker.consumer(driver.destination), busy.ends)


def test_a_consumer_may_hold_nothing_for_a_tenth_of_the_window(driver, adapter):
    brokers = [adapter(window=10 * HOUR), adapter(window=1e-6)]
    assert all(broker.consumer(driver.destination) for broker in brokers)
    driver.publish(numbered(driver, range(1)))
    pausing, dead = (broker.consumer(driver.destination) for broker in brokers)
    assert not has_passed(pausing, pausing.ends)
    assert dead is None


def test_the_check_names_what_makes_a_presumed_success_wrong(driver, adapter):
    assert adapter().check() == []
    slow = {"VisibilityTimeout": "250", "DelaySeconds": "50"}
    driver.sqs.set_queue_attributes(QueueUrl=driver.url, Attributes=slow)
    driver.create(plain := f"plain-{driver.destination}")
    policy = json.dumps({"deadLetterTargetArn": ARN + plain, "maxReceiveCount": 5})
    driver.sqs.set_queue_attributes(
        QueueUrl=driver.source_url, Attributes={"RedrivePolicy": policy}
    )
    findings = adapter(return_to={name: name for name in (driver.destination, plain)}).check()
    window, elsewhere, onward = (finding.text for finding in findings)
    assert "needs 300 seconds to fail" in window
    assert f"the redrive policy of {plain} does not name {driver.source}" in elsewhere
    assert "has a redrive policy itself" in onward


def test_a_delayed_message_still_waits(driver, adapter):
    for url in (driver.url, driver.source_url):
        driver.sqs.send_message(QueueUrl=url, MessageBody="later", DelaySeconds=900)
    broker = adapter()
    assert broker.backlog().lag == 1
    assert broker.locate(driver.destination, [Unread({}, 0)]) == [(False, True)]


def test_a_message_that_may_expire_while_it_is_held_is_not_read(driver, adapter):
    driver.sqs.set_queue_attributes(
        QueueUrl=driver.url, Attributes={"MessageRetentionPeriod": "600"}
    )
    driver.sqs.send_message(QueueUrl=driver.url, MessageBody="held")
    [held] = driver.sqs.receive_message(QueueUrl=driver.url, VisibilityTimeout=900)["Messages"]
    broker, unread = adapter(window=300), [Unread({}, age) for age in (0, 400, 600)]
    assert broker.locate(driver.destination, unread) == [(True, True), (False, True), (True, False)]
    driver.sqs.delete_message(QueueUrl=driver.url, ReceiptHandle=held["ReceiptHandle"])
    assert broker.locate(driver.destination, unread)[1] == (True, True)


@pytest.mark.parametrize(
    "url",
    [
        "https://sqs.eu-west-1.amazonaws.com",
        "https://sqs.eu-west-1.api.aws",
        "https://sqs-fips.us-gov-west-1.api.aws",
        "https://sqs.cn-north-1.api.amazonwebservices.com.cn",
        "https://sqs.eusc-de-east-1.api.amazonwebservices.eu",
        "https://sqs.us-iso-east-1.c2s.ic.gov",
        "https://queue.amazonaws.com",
    ],
)
def test_an_empty_queue_at_aws_says_nothing_of_a_young_message(driver, adapter, monkeypatch, url):
    broker = adapter()
    # So that no request is made.
    attributes = broker._attributes(driver.destination)
    monkeypatch.setattr(broker, "_attributes", lambda _: attributes)
    monkeypatch.setattr(broker._sqs.meta, "_endpoint_url", url)
    unread = [Unread({}, 59), Unread({}, 60)]
    assert broker.locate(driver.destination, unread) == [(False, True), (True, True)]
