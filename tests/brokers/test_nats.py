"""NATS JetStream: the contract, and its own traps."""

import asyncio
import json
import socket
from contextlib import ExitStack, closing
from dataclasses import replace
from itertools import count
from uuid import uuid4

import nats
import pytest

from rdq_brokers import formats
from rdq_brokers.adapter import BATCH_BYTES, Misrouted, Rejected, Source, Unread, Unroutable
from rdq_brokers.adapters.nats import Broker
from rdq_brokers.adapters.nats.messages import ADVISORIES
from rdq_brokers.letters import MARKER, Message, Outgoing
from tests.brokers.contract import Contract, consumed, numbered
from tests.brokers.intakes import PATIENCE
from tests.support.waiting import LONGEST_SECONDS, wait_until
from tools.brokers.nats import FORBIDDEN, MAPPED, NATS

MAX_PAYLOAD = 1_048_576
HOUR = 3600 * 10**9
CONSUMER = "worker"


class Wire:
    """A client that speaks the protocol itself, and so sees headers exactly as they are."""

    def __init__(self, server):
        with socket.create_connection(("127.0.0.1", server.port), PATIENCE) as connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.file = connection.makefile("rwb")
        options = {"user": "rdq", "pass": server.password, "headers": True, "verbose": False}
        self.inbox = f"_INBOX.{uuid4().hex}"
        self.file.write(f"CONNECT {json.dumps(options)}\r\nSUB {self.inbox} 1\r\n".encode())

    def publish(self, subject, body=b"", headers=()):
        lines = [b"%s: %s\r\n" % (name.encode(), value) for name, value in headers]
        block = b"NATS/1.0\r\n%s\r\n" % b"".join(lines) if lines else b""
        sizes = f"{len(block)} {len(block) + len(body)}"
        self.file.write(
            f"HPUB {subject} {self.inbox} {sizes}\r\n".encode() + block + body + b"\r\n"
        )
        self.file.flush()

    def read(self):
        """Return the next message, and the subject that acknowledges it."""
        while (words := self.file.readline().split())[0] not in (b"MSG", b"HMSG"):
            assert words[0] != b"-ERR", words
            self.file.write(b"PONG\r\n" if words == [b"PING"] else b"")
        data = self.file.read(int(words.pop()) + 2)[:-2]
        split = int(words.pop()) if words[0] == b"HMSG" else 0
        lines = [line.partition(b": ") for line in data[:split].split(b"\r\n")[1:] if line]
        headers = [(name.decode(), value) for name, _, value in lines]
        return Message(data[split:], words[1], headers), b"".join(words[3:]).decode()

    def request(self, subject, body=b"", headers=()):
        self.publish(subject, body, headers)
        answer = json.loads(self.read()[0].body or "{}")
        assert "error" not in answer, answer
        return answer

    def api(self, subject, **request):
        return self.request(f"$JS.API.{subject}", json.dumps(request).encode() if request else b"")


class Driver:
    def __init__(self, server, closed_port):
        self.server, self.wire, self.closed_port = server, Wire(server), closed_port
        self.destination = f"orders_{uuid4().hex[:8]}"
        self.source, self.subject = f"dead_{self.destination}", f"{self.destination}.created"
        self.secrets = [server.password, "not-the-password"]
        self.settings = {
            "broker": "nats",
            "url": "env:NATS_URL",
            "from": self.source,
            "return_to": [self.destination],
            "environment": {"NATS_URL": server.url},
        }
        self.arrived = []
        self.served = None
        self.create_destination()
        self.add_consumer(CONSUMER, max_deliver=1)
        subjects = [f"{prefix}.{self.destination}.*" for prefix in ADVISORIES.values()]
        self.wire.api(f"STREAM.CREATE.{self.source}", name=self.source, subjects=subjects)
        # What a killed intake held comes again sooner than after the usual 30 seconds.
        self.add_consumer("rdq-q", self.source, ack_wait=2 * 10**9)

    def create_destination(self, verb="CREATE", **config):
        config = {"name": self.destination, "subjects": [f"{self.destination}.>"], **config}
        self.wire.api(f"STREAM.{verb}.{self.destination}", **config)

    def recreate_destination(self, **config):
        self.wire.api(f"STREAM.DELETE.{self.destination}")
        self.create_destination(**config)
        self.add_consumer(CONSUMER, max_deliver=1)

    def add_consumer(self, name, stream=None, **config):
        stream = stream or self.destination
        config = {"durable_name": name, "ack_policy": "explicit", "ack_wait": HOUR, **config}
        self.wire.api(f"CONSUMER.DURABLE.CREATE.{stream}.{name}", stream_name=stream, config=config)

    def message(self, body, *headers):
        return Message(body, self.subject.encode(), list(headers))

    def awkward(self):
        return [
            self.message(b""),
            self.message(b"\0\xff\r\nPING\r\n"),
            self.message(b"repeats", ("a", b"1"), ("b", b""), ("a", b"2"), ("A", b"3")),
            self.message(b"bytes", ("raw", b"\xff\0\xfe"), ("padded", b"  x\t "), ("c", b"d: e")),
            self.message(b"hostile", ("rdq.lane", b"'; --"), ("Status", b"404")),
            self.message(b"long", ("long", b"x" * 60_000)),
            self.message(b"x" * MAX_PAYLOAD),
            Message(b"subject", f"{self.destination}.größe.$1".encode(), []),
        ]

    def mistakes(self):
        wrong = self.server.url.replace(self.server.password, "not-the-password")
        nobody = f"127.0.0.1:{self.closed_port}"
        return [
            ({"environment": {"NATS_URL": wrong}}, "Authorization Violation"),
            ({"environment": {"NATS_URL": f"nats://rdq:not-the-password@{nobody}"}}, nobody),
            ({"from": "nowhere"}, "there is no stream nowhere"),
            ({"return_to": ["no.where"]}, "there is no stream no.where"),
        ]

    def pull(self, consumer=CONSUMER):
        """Return what waits for a consumer, each with the subject that acknowledges it."""
        names = f"{self.destination}.{consumer}"
        if waiting := self.wire.api(f"CONSUMER.INFO.{names}")["num_pending"]:
            self.wire.publish(f"$JS.API.CONSUMER.MSG.NEXT.{names}", b"%d" % waiting)
        return [self.wire.read() for _ in range(waiting)]

    def exhaust(self, message):
        """A message runs out of deliveries when its consumer asks for one more."""
        self.dead_letter([message], b"-NAK")
        self.asking = Wire(self.server)
        self.asking.publish(f"$JS.API.CONSUMER.MSG.NEXT.{self.destination}.{CONSUMER}", b"1")

    def pulled(self, number, consumer=CONSUMER):
        found = []
        wait_until(lambda: found.extend(self.pull(consumer)) or len(found) >= number, PATIENCE)
        return found

    def publish(self, message):
        return self.wire.request(message.key.decode(), message.body, message.headers)["seq"]

    def dead_letter(self, messages, answer=b"+TERM"):
        waiting = {self.publish(message) for message in messages}

        def have_failed():
            for message, reply in self.pull():
                if (sequence := int(reply.split(".")[5])) in waiting:
                    self.wire.request(reply, answer)
                    waiting.remove(sequence)
                else:
                    self.arrived.append((message, reply))
            return not waiting

        wait_until(have_failed, PATIENCE)

    def consume(self, *, fails):
        found, self.arrived = [*self.arrived, *self.pull()], []
        for _, reply in found:
            self.wire.request(reply, b"+TERM" if fails else b"+ACK")
        # The id is that of the trip, and has a test of its own.
        return [
            replace(message, headers=[h for h in message.headers if h[0] != "Nats-Msg-Id"])
            for message, _ in found
        ]

    def serve(self, fails):
        # The server gives up on a message only while a request for more stands.
        names = f"{self.destination}.{CONSUMER}"
        delivered = self.wire.api(f"CONSUMER.INFO.{names}")["delivered"]["stream_seq"]
        if self.served is None:
            self.asking, self.served = Wire(self.server), delivered
            self.asking.publish(f"$JS.API.CONSUMER.MSG.NEXT.{names}", b"10000")
        for _ in range(self.served, delivered):
            message, reply = self.asking.read()
            self.wire.request(reply, b"-NAK" if fails(message.body) else b"+ACK")
        self.served = delivered

    def advisories(self):
        return self.wire.api(f"STREAM.INFO.{self.source}")["state"]["messages"]

    def drop(self):
        self.wire.api(f"STREAM.PURGE.{self.destination}")

    def stop(self):
        self.wire.file.close()
        self.server.stop()

    def start(self):
        self.server.start()
        self.wire = Wire(self.server)


@pytest.fixture(scope="module")
def nats_server():
    with NATS() as server:
        yield server


@pytest.fixture
def driver(nats_server, closed_port):
    driver = Driver(nats_server, closed_port)
    yield driver
    for stream in (driver.source, driver.destination):
        driver.wire.publish(f"$JS.API.STREAM.DELETE.{stream}")
        driver.wire.read()
    driver.wire.file.close()


@pytest.fixture
def adapter(driver):
    """Makes an adapter, checked as the loop does it."""
    with ExitStack() as stack:

        def make(url=driver.server.url, name="q", **options):
            options = {"allow_fan_out": False, "allow_compacted": False, **options}
            return_to = {driver.destination: driver.destination}
            source = Source(name, "nats", url, driver.source, return_to, options=options)
            broker = stack.enter_context(closing(Broker(source)))
            broker.check()
            return broker

        yield make


def received(broker, number):
    """Receive so many different advisories: on a slow machine some may come twice."""
    found = {}

    def has_all():
        batch = broker.receive(0.1)
        broker.acknowledge(batch)
        found.update((letter.receipt.metadata.sequence.stream, letter) for letter in batch)
        return len(found) >= number

    wait_until(has_all, PATIENCE)
    return [found[sequence] for sequence in sorted(found)]


def trips(driver, *messages, task="task"):
    return [
        Outgoing(replace(message, properties=CONSUMER.encode()), driver.destination, f"{task}/{n}")
        for n, message in zip(count(2), messages)
    ]


def refusals(outcomes):
    return [outcome and (type(outcome), str(outcome)) for outcome in outcomes]


def has_passed(progress):
    return all(progress.acknowledged[name] >= end for name, end in progress.ends.items())


class TestContract(Contract):
    RUNS_OUT = (b"-NAK",)


def test_both_advisories_become_letters_with_the_message_at_their_sequence(driver, adapter):
    driver.publish(driver.message(b"fine"))
    consumed(driver, 1)
    driver.dead_letter([driver.message(b"terminated")])
    wait_until(lambda: driver.advisories() == 1)
    driver.exhaust(driver.message(b"exhausted"))
    wait_until(lambda: driver.advisories() == 2)
    letters = received(adapter(), 2)
    assert [(a.message.body, a.failure.type, a.failure.offset) for a in letters] == [
        (b"terminated", "terminated", 2),
        (b"exhausted", "max_deliver", 3),
    ]
    assert {(a.failure.origin, a.failure.group, a.failure.message) for a in letters} == {
        (driver.destination, CONSUMER, driver.subject)
    }


def test_the_reader_is_created_by_reading_and_not_by_checking(driver, adapter):
    driver.dead_letter(numbered(driver, range(1)))
    broker = adapter(name="eu.billing")
    assert driver.wire.api(f"CONSUMER.NAMES.{driver.source}")["consumers"] == ["rdq-q"]
    assert len(received(broker, 1)) == 1
    assert "rdq-eu_billing" in driver.wire.api(f"CONSUMER.NAMES.{driver.source}")["consumers"]
    wait_until(lambda: broker.backlog().lag == 0)


def test_a_death_that_is_announced_twice_is_one_letter(driver, intake, letters):
    driver.publish(driver.message(b"once"))
    [(_, reply)] = driver.pulled(1)
    for _ in range(2):
        driver.wire.request(reply, b"+TERM")
    wait_until(lambda: driver.advisories() == 2)
    process = intake()
    wait_until(lambda: letters.count() and process.metric("rdq_source_lag") == 0, PATIENCE)
    assert letters.payloads() == [b"once"]


def test_a_message_that_is_gone_is_a_letter_that_says_so_and_is_never_sent(driver, intake, letters):
    driver.dead_letter(numbered(driver, range(1)))
    driver.wire.api(f"STREAM.PURGE.{driver.destination}")
    intake()
    [letter] = letters.wait_for_dead(1)
    assert "the broker no longer has the message" in letters.everything()
    letters.send_back()
    wait_until(lambda: letters.outcomes(letter.task_id) == ["FAILED"] * 2, PATIENCE)
    assert letters.status(letter.task_id) == "DEAD"
    assert driver.wire.api(f"STREAM.INFO.{driver.destination}")["state"]["last_seq"] == 1


def test_a_message_of_a_new_stream_with_the_same_name_is_not_taken_for_the_old_one(driver, adapter):
    driver.dead_letter([driver.message(b"old")])
    wait_until(driver.advisories)
    driver.recreate_destination()
    assert driver.publish(driver.message(b"new")) == 1
    [letter] = received(adapter(), 1)
    assert letter.is_gone
    assert json.loads(letter.message.body)["stream_seq"] == 1


def test_what_is_not_an_advisory_is_kept_and_fetches_nothing(driver, adapter):
    driver.publish(driver.message(b"innocent"))
    event = {
        "type": "io.nats.jetstream.advisory.v1.terminated",
        "timestamp": "2999-01-01T00:00:00Z",
        "stream": driver.destination,
        "consumer": CONSUMER,
        "stream_seq": 1,
    }
    changes = [{"stream": driver.source}, {"stream": "a b"}, {"stream_seq": "1"}, {"type": 1}]
    bodies = [b"", b"\xff", b"[]", b"[" * 100_000]
    bodies += [json.dumps(event | change).encode() for change in changes]
    subject = f"{ADVISORIES['terminated']}.{driver.destination}.{CONSUMER}"
    for body in bodies:
        driver.wire.request(subject, body, [("Status", b"404")])
    letters = received(adapter(), len(bodies))
    assert [letter.message.body for letter in letters] == bodies
    assert {(a.is_gone, a.failure.type) for a in letters} == {(True, "not_an_advisory")}


def test_a_batch_ends_at_its_size_in_bytes(driver, adapter):
    driver.dead_letter([driver.message(b"x" * MAX_PAYLOAD)] * 10)
    wait_until(lambda: driver.advisories() == 10)
    broker = adapter()
    batch = wait_until(lambda: broker.receive(0.1))
    assert len(batch) <= BATCH_BYTES // MAX_PAYLOAD + 1 < 10


def test_held_advisories_are_reported_as_in_progress(driver, adapter):
    driver.dead_letter(numbered(driver, range(1)))
    broker = adapter()
    held = wait_until(lambda: broker.receive(0.1))
    listener = Wire(driver.server)
    listener.file.write(f"SUB {held[0].receipt.reply} 2\r\n".encode())
    listener.api("INFO")
    broker.keep_alive(held)
    assert listener.read()[0].body == b"+WPI"


def test_the_id_is_that_of_the_trip_and_orders_to_the_server_are_not_repeated(driver, adapter):
    orders = [
        ("Nats-Msg-Id", b"order-1"),
        ("Nats-Expected-Last-Sequence", b"0"),
        ("Nats-Expected-Stream", driver.destination.encode()),
        ("Nats-Rollup", b"all"),
    ]
    driver.recreate_destination(allow_rollup_hdrs=True)
    driver.dead_letter([driver.message(b"order", *orders, ("tenant", b"7"))])
    broker = adapter()
    [letter] = received(broker, 1)
    assert letter.readable["Nats-Msg-Id"] == b"order-1"
    second, third = trips(driver, letter.message, letter.message)
    assert broker.send([second, second, third]) == [None] * 3
    assert [message.headers for message, _ in driver.pulled(2)] == [
        [("Nats-Msg-Id", trip), ("tenant", b"7"), (MARKER, trip)] for trip in (b"task/2", b"task/3")
    ]
    assert driver.wire.api(f"STREAM.INFO.{driver.destination}")["state"]["messages"] == 3


def test_repeated_headers_are_kept_although_nats_py_reads_only_the_last(driver, adapter):
    async def as_nats_py_reads_it():
        async with await nats.connect(
            driver.server.url, connect_timeout=int(LONGEST_SECONDS)
        ) as client:
            return (
                await client.jsm(timeout=LONGEST_SECONDS).get_msg(driver.destination, 1)
            ).headers

    driver.dead_letter([driver.message(b"twice", ("a", b"1"), ("a", b"2"))])
    assert asyncio.run(as_nats_py_reads_it()) == {"a": "2"}
    assert received(adapter(), 1)[0].message.headers == [("a", b"1"), ("a", b"2")]


def test_recovery_keeps_its_letter_until_another_consumer_is_gone(driver, intake, letters):
    letters.alter(recover={"every": "1 second"})
    driver.add_consumer("audit", deliver_policy="new")
    driver.dead_letter([driver.message(b"order")], *TestContract.RUNS_OUT)
    intake()
    wait_until(lambda: driver.serve(lambda _: True) or letters.count(), PATIENCE)
    said = "select from rdq.recoveries() where summary ~ 'not sent: .*audit' and probes > 1"
    wait_until(lambda: letters.db.execute(said).rowcount, PATIENCE)
    driver.wire.api(f"CONSUMER.DELETE.{driver.destination}.audit")
    handled = []
    wait_until(lambda: driver.serve(handled.append) or handled, PATIENCE)
    assert handled == [b"order"]


def test_a_message_is_not_sent_to_other_consumers_unless_that_is_allowed(driver, adapter):
    message = driver.message(b"order")
    driver.add_consumer("shipping", filter_subject=f"{driver.destination}.paid")
    assert adapter().send(trips(driver, message, task="a")) == [None]
    driver.add_consumer("audit", filter_subject=f"{driver.destination}.*", deliver_policy="new")
    [outcome] = adapter().send(trips(driver, message, task="b"))
    assert isinstance(outcome, Unroutable)
    assert "would get the message again (audit): set allow_fan_out" in str(outcome)
    assert driver.pull("audit") == []
    assert adapter(allow_fan_out=True).send(trips(driver, message, task="c")) == [None]
    assert len(driver.pulled(1, "audit")) == 1


def test_a_message_does_not_replace_a_newer_one_unless_that_is_allowed(driver, adapter):
    driver.recreate_destination(max_msgs_per_subject=1)
    outgoing = trips(driver, driver.message(b"old"))
    assert "set allow_compacted" in str(adapter().send(outgoing)[0])
    assert adapter(allow_compacted=True).send(outgoing) == [None]


def test_each_message_that_cannot_be_sent_says_why_and_spares_the_others(driver, adapter):
    name = driver.destination
    driver.recreate_destination(subjects=[f"{name}.>", f"{FORBIDDEN}.{name}"])
    messages = [
        driver.message(b"x" * MAX_PAYLOAD, ("a", b"1")),
        driver.message(b"x" * (MAX_PAYLOAD + 1)),
        driver.message(b"header", ("a b", b"1")),
        driver.message(b"header", ("a", b"1\r\nNats-Rollup: all")),
        Message(b"elsewhere", b"elsewhere"),
        Message(b"forbidden", f"{FORBIDDEN}.{name}".encode()),
        driver.message(b"fine"),
    ]
    broker = adapter(driver.server.url.replace("rdq:", "limited:"))
    assert refusals(broker.send(trips(driver, *messages))) == [
        (Unroutable, f"the message has {MAX_PAYLOAD + 18} bytes, and {name} takes {MAX_PAYLOAD}"),
        (Unroutable, f"the message has {MAX_PAYLOAD + 1} bytes, and {name} takes {MAX_PAYLOAD}"),
        (Unroutable, "NATS cannot carry the header 'a b'"),
        (Unroutable, "NATS cannot carry the header 'a'"),
        (Unroutable, f"the stream {name} does not take the subject elsewhere"),
        (Unroutable, f"the user may not publish to {FORBIDDEN}.{name}"),
        None,
    ]
    assert [message.body for message in consumed(driver, 1)] == [b"fine"]


def test_a_full_stream_is_transient_and_one_without_readers_is_permanent(driver, adapter):
    driver.recreate_destination(max_msgs=1, discard="new")
    broker = adapter()
    outcomes = broker.send(trips(driver, *numbered(driver, range(2))))
    assert [type(outcome) for outcome in outcomes] == [type(None), Rejected]
    driver.wire.api(f"CONSUMER.DELETE.{driver.destination}.{CONSUMER}")
    assert refusals(broker.send(trips(driver, driver.message(b"x")))) == [
        (Unroutable, f"no consumer of the stream {driver.destination} reads {driver.subject}")
    ]
    assert broker.consumer(driver.destination) is None


def test_a_message_without_room_for_the_marker_still_joins_its_task(driver, intake, letters):
    letters.alter(max_attempts=1)
    driver.recreate_destination(max_msg_size=100)
    driver.dead_letter([driver.message(b"x" * 100)])
    intake()
    [letter] = letters.wait_for_dead(1)
    letters.send_back()
    assert consumed(driver, 1, fails=True) == [driver.message(b"x" * 100)]
    letters.wait_for("DEAD", letter.task_id, seconds=PATIENCE)
    assert (letters.count(), letters.outcomes(letter.task_id)) == (1, ["FAILED"] * 2)


def test_the_ack_floor_is_the_sign_of_life(driver, adapter):
    broker = adapter()

    def progress():
        return broker.consumer(driver.destination)

    driver.add_consumer("idle", filter_subject=f"{driver.destination}.other")
    driver.publish(driver.message(b"one"))
    wait_until(lambda: progress().lag == 1)
    assert not has_passed(progress())
    [(_, reply)] = driver.pulled(1)
    assert not has_passed(progress())
    driver.wire.request(reply, b"+ACK")
    wait_until(lambda: has_passed(progress()))
    # A message that runs out of deliveries is never acknowledged.
    driver.exhaust(driver.message(b"two"))
    wait_until(lambda: has_passed(progress()))


def test_a_busy_consumer_whose_floor_is_stuck_has_passed_what_it_has_acknowledged(driver, adapter):
    driver.publish(driver.message(b"held for good"))
    driver.pulled(1)
    broker, sent = adapter(), trips(driver, *numbered(driver, range(3)))
    assert broker.send(sent) == [None] * 3
    for (_, reply), answer in zip(driver.pulled(3), [b"+WPI", b"+ACK", b""], strict=True):
        driver.wire.request(reply, answer)

    def passed(trips):
        broker.consumer(driver.destination)
        return [s.is_passed for s in broker.locate(driver.destination, trips)]

    unread = [Unread(trip.locator, 0) for trip in sent]
    wait_until(lambda: passed(unread) == [False, True, True])
    listening = len(broker._nats.client._subs)
    for _ in range(2):
        broker.consumer(driver.destination)
    assert len(broker._nats.client._subs) == listening - 2, "it stops when nothing is awaited"


def test_a_user_who_may_not_hear_acknowledgements_goes_by_the_floor(driver, adapter):
    broker = adapter(driver.server.url.replace("rdq:", "limited:"))
    [trip] = trips(driver, driver.message(b"order"))
    assert broker.send([trip]) == [None]
    consumed(driver, 1)
    wait_until(lambda: broker.locate(driver.destination, [Unread(trip.locator, 0)])[0].is_passed)


def test_the_check_names_what_loses_letters(driver, adapter):
    assert adapter().check() == []
    driver.recreate_destination(retention="workqueue")
    only = [f"{ADVISORIES['max_deliver']}.{driver.destination}.*"]
    driver.wire.api(f"STREAM.UPDATE.{driver.source}", name=driver.source, subjects=only)
    driver.add_consumer("rdq-limited", driver.source, max_deliver=5)
    retention, unheard, reader = adapter(name="limited").check()
    assert "has workqueue retention" in retention.text
    assert f"does not keep {ADVISORIES['terminated']}.{driver.destination}.worker" in unheard.text
    assert "without max_deliver" in reader.text
    assert [f.is_fatal for f in (retention, unheard, reader)] == [False, False, True]
    assert adapter().consumer(driver.destination) is None


@pytest.mark.parametrize("link", ["mirror", "sources"])
def test_a_stream_that_copies_the_destination_is_fan_out(driver, adapter, link):
    copy, original = f"copy_{driver.destination}", {"name": driver.destination}
    driver.wire.api(
        f"STREAM.CREATE.{copy}", name=copy, **{link: original if link == "mirror" else [original]}
    )
    outgoing = trips(driver, driver.message(b"order"))
    assert copy in adapter().check()[0].text
    assert f"(the stream {copy}): set allow_fan_out" in str(adapter().send(outgoing)[0])
    assert adapter(allow_fan_out=True).send(outgoing) == [None]


def test_a_stream_that_republishes_a_subject_is_fan_out(driver, adapter):
    name = driver.destination
    driver.recreate_destination(republish={"src": driver.subject, "dest": f"live.{name}"})
    both = trips(driver, driver.message(b"order"), Message(b"other", f"{name}.paid".encode()))
    assert "republishes is not sent without allow_fan_out" in adapter().check()[0].text
    refused, other = adapter().send(both)
    assert f"(the subscribers of live.{name}): set allow_fan_out" in str(refused)
    assert (other, adapter(allow_fan_out=True).send(both[:1])) == (None, [None])


@pytest.mark.parametrize(
    ("source", "target", "is_sent"),
    [
        ("S.>", "S.v1.>", False),
        ("", "S.>", False),
        ("S.*.*", "S.{{wildcard(2)}}.{{wildcard(1)}}", False),
        ("S.*.*", "S.{{partition(3,2)}}.{{wildcard(2)}}", False),
        ("S.*", "S.v1.{{wildcard(1)}}", True),
        ("S.*.*", "S.v1.{{ Wildcard(2) }}", True),
        ("S.*.>", "S.$1.>", True),
    ],
)
def test_a_message_is_sent_only_if_the_stream_s_transform_leaves_its_subject(
    driver, adapter, source, target, is_sent
):
    name, subject = driver.destination, f"{driver.destination}.v1.created"
    transform = {"src": source.replace("S", name), "dest": target.replace("S", name)}
    driver.recreate_destination(subject_transform=transform)
    outcomes = adapter(allow_fan_out=True).send(trips(driver, Message(b"", subject.encode())))
    refusal = (Unroutable, f"the stream {name} would transform the subject {subject} again")
    assert refusals(outcomes) == [None if is_sent else refusal]
    stored = driver.wire.api(f"STREAM.INFO.{name}", subjects_filter=">")["state"]
    assert stored.get("subjects", {}) == ({subject: 1} if is_sent else {})


def test_a_copy_with_transforms_takes_only_their_subjects_and_cannot_change_a_letter_again(
    driver, adapter
):
    name, copy = driver.destination, f"copy_{driver.destination}"
    transforms = [{"src": f"{name}.paid.>", "dest": f"{name}.paid.v1.>"}]
    link = {"name": name, "subject_transforms": transforms}
    driver.wire.api(f"STREAM.CREATE.{copy}", name=copy, sources=[link])
    created, paid = trips(driver, driver.message(b""), Message(b"", f"{name}.paid.v1.7".encode()))
    assert adapter().send([created]) == [None]
    assert f"(the stream {copy}): set allow_fan_out" in str(adapter().send([paid])[0])
    [outcome] = adapter(allow_fan_out=True).send([replace(paid, origin=copy)])
    assert str(outcome) == f"the stream {copy} would not copy {name}.paid.v1.7 as it is"


def test_others_stand_in_for_a_consumer_that_is_gone_and_not_for_one_with_another_filter(
    driver, adapter
):
    name, broker = driver.destination, adapter(allow_fan_out=True)
    driver.add_consumer("audit")
    driver.wire.api(f"CONSUMER.DELETE.{name}.{CONSUMER}")
    gone, filtered = trips(driver, *numbered(driver, range(2)))
    assert (broker.send([gone]), [*gone.locator["deliveries"]]) == ([None], ["audit"])
    driver.add_consumer(CONSUMER, filter_subject=f"{name}.paid")
    assert refusals(broker.send([filtered])) == [
        (Unroutable, f"the consumer worker of the stream {name} does not read {driver.subject}")
    ]


def test_a_message_that_the_account_maps_away_from_its_consumer_is_misrouted(driver, adapter):
    name, other = driver.destination, f"other_{driver.destination}"
    mapped = [f"{MAPPED}.{stream}.>" for stream in (name, other)]
    driver.recreate_destination(subjects=[f"{name}.>", *mapped])
    driver.wire.api(f"STREAM.CREATE.{other}", name=other, subjects=[f"{other}.>"])
    messages = [Message(b"", subject.replace(">", "a").encode()) for subject in mapped]
    assert adapter().send(trips(driver, messages[0], task="unfiltered")) == [None]
    driver.wire.api(f"CONSUMER.DELETE.{name}.{CONSUMER}")
    driver.add_consumer(CONSUMER, filter_subjects=mapped)
    assert refusals(adapter().send(trips(driver, *messages))) == [
        (Misrouted, f"NATS has turned {MAPPED}.{name}.a into {name}.a, which its consumer ignores"),
        (Misrouted, f"NATS has put {MAPPED}.{other}.a into the stream {other}"),
    ]


def test_a_connection_that_fails_before_the_first_message_leaves_no_doubt(driver, adapter):
    broker = adapter()
    broker._nats.run(broker._nats.client.close())
    with pytest.raises(Rejected, match="closed"):
        broker.send(trips(driver, driver.message(b"order")))


def test_the_advisory_is_believed_and_a_framework_s_headers_are_the_message_s(driver, adapter):
    inherited = [("reason_poisoned", b"closed"), ("topic_poisoned", b"payments")]
    driver.dead_letter([driver.message(b"order", *inherited)])
    [letter] = received(adapter(), 1)
    failure, message = formats.read("nats", letter, letter.readable)
    assert (failure.type, failure.origin) == ("terminated", driver.destination)
    assert message.headers == inherited


@pytest.mark.parametrize("retention", ["limits", "workqueue", "interest"])
def test_an_acknowledged_message_is_told_from_a_removed_one(driver, adapter, retention):
    driver.recreate_destination(retention=retention)
    broker, (handled, removed) = adapter(), trips(driver, *numbered(driver, range(2)))

    def sighting(trip):
        return broker.locate(driver.destination, [Unread(trip.locator, 0)])[0]

    broker.send([handled])
    assert sighting(handled) == (False, True)
    consumed(driver, 1)
    wait_until(lambda: sighting(handled) == (True, True))
    broker.send([removed])
    driver.wire.api(f"STREAM.MSG.DELETE.{driver.destination}", seq=2)
    wait_until(lambda: sighting(removed) == (False, False))


def test_a_purge_between_two_questions_is_not_taken_for_a_read(driver, adapter, monkeypatch):
    broker, [trip] = adapter(), trips(driver, *numbered(driver, range(1)))
    broker.send([trip])
    consumers = broker._nats.consumers

    def after_a_purge(stream):
        driver.wire.api(f"STREAM.PURGE.{stream}")
        return consumers(stream)

    monkeypatch.setattr(broker._nats, "consumers", after_a_purge)
    [sighting] = broker.locate(driver.destination, [Unread(trip.locator, 0)])
    assert not sighting.is_kept


def test_a_returned_message_that_is_deleted_as_it_fails_is_no_success(driver, intake, letters):
    letters.alter(max_attempts=1)
    driver.dead_letter(numbered(driver, range(1)))
    intake()
    [letter] = letters.wait_for_dead(1)
    driver.recreate_destination(retention="workqueue")
    letters.send_back()
    consumed(driver, 1, fails=True)
    letters.wait_for("DEAD", letter.task_id, seconds=PATIENCE)


def test_a_later_stage_in_the_same_stream_does_not_fail_the_trip(driver, intake, letters):
    placed, paid = driver.subject, f"{driver.destination}.paid"
    driver.wire.api(f"CONSUMER.DELETE.{driver.destination}.{CONSUMER}")
    driver.add_consumer(CONSUMER, filter_subject=placed)
    driver.add_consumer("mailer", filter_subject=paid)
    driver.dead_letter([driver.message(b"order 7")])
    intake()
    [first] = letters.wait_for_dead(1)
    letters.send_back()
    [returned] = consumed(driver, 1)
    driver.publish(replace(returned, key=paid.encode()))
    [(_, reply)] = driver.pulled(1, "mailer")
    driver.wire.request(reply, b"+TERM")
    letters.wait_for_dead(1)
    assert (letters.status(first.task_id), letters.outcomes(first.task_id).count("FAILED")) == (
        "IN_FLIGHT",
        1,
    )
