"""RabbitMQ: the contract, and then its traps, most of them on the adapter alone."""

import time
from contextlib import ExitStack, closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pika
import psycopg
import pytest
from pika.exceptions import ChannelClosedByBroker

from rdq_brokers import formats, parcels
from rdq_brokers.adapter import Rejected, Source, Unconfirmed, Unread, Unroutable, Unsafe
from rdq_brokers.adapters.rabbitmq import MANY_DELIVERIES, Broker, connection, publisher
from rdq_brokers.adapters.rabbitmq.properties import join, string
from rdq_brokers.letters import MARKER, Outgoing
from rdq_brokers.silence import Silence
from tests.brokers import rabbits
from tests.brokers.contract import Contract, HandWritten, numbered
from tests.brokers.intakes import PATIENCE
from tests.brokers.rabbits import EVERY_TYPE, KEY, UNLIMITED, encoded
from tests.support.waiting import wait_until

driver, rabbitmq = rabbits.driver, rabbits.rabbitmq
QUORUM = {"x-queue-type": "quorum"}


class TestContract(Contract, HandWritten):
    OUTAGE = 500


@pytest.fixture
def adapter(driver, monkeypatch):
    """Makes an adapter that has been checked, and is patient with a machine that stalls."""
    monkeypatch.setattr(connection, "TIMEOUT", PATIENCE)
    monkeypatch.setattr(publisher, "TIMEOUT", PATIENCE)

    def make(source=driver.dlq, url=driver.node.url, client=None, **options):
        defaults = {name: option.default for name, option in Broker.OPTIONS.items()}
        to = {driver.destination: driver.destination}
        given = Source("q", "rabbitmq", url, source, to, 1, 1, client or {}, defaults | options)
        broker = stack.enter_context(closing(Broker(given)))
        broker.findings = broker.check()
        return broker

    with ExitStack() as stack:
        yield make


def received(broker, count=1):
    found = []
    wait_until(lambda: found.extend(broker.receive(0.1)) or len(found) >= count, PATIENCE)
    return found


def send(broker, destination, *messages):
    return broker.send([Outgoing(each, destination, f"{uuid4()}/2") for each in messages])


def send_back(broker, driver):
    """Take a letter and return it as the loop does; return it and its failure."""
    [letter] = received(broker)
    broker.acknowledge([letter])
    failure, message = formats.read("rabbitmq", letter, letter.readable)
    assert broker.send([Outgoing(message, driver.destination, "m/2")]) == [None]
    return letter, failure


def decoded(raw):
    return pika.BasicProperties().decode(raw)


def test_a_return_reaches_one_queue_with_its_key_and_can_die_again(driver, adapter):
    other = driver.declare(f"{driver.destination}.audit", exchange=driver.exchange)
    driver.dead_letter(numbered(driver, range(1)))
    broker = adapter()
    first, failure = send_back(broker, driver)
    assert (failure.type, failure.message) == ("rejected", "order.paid")
    [(method, _, _)] = driver.take(fails=True)
    assert (method.exchange, method.routing_key) == (f"rdq.return.{failure.origin}", "order.paid")
    # The dead-letter exchange routes only the original key.
    [second] = received(broker)
    assert second.readable[MARKER] == "m/2"
    assert second.position != first.position
    assert driver.waiting(other) == 1


def test_the_key_is_the_consumers_after_a_delay_queue_that_has_replaced_it(driver, adapter):
    by_name = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": driver.dlq}
    delay = driver.declare(f"{driver.destination}.delay", {**by_name, "x-message-ttl": 0})
    driver.call("queue_delete", driver.destination)
    by_name["x-dead-letter-routing-key"] = delay
    driver.declare(driver.destination, by_name, driver.exchange)
    driver.dead_letter(numbered(driver, range(1)))
    letter, failure = send_back(adapter(), driver)
    assert [death["reason"] for death in letter.readable["x-death"]] == ["expired", "rejected"]
    assert (letter.message.key, failure.origin) == (KEY, driver.destination)


def test_a_repeated_death_has_the_time_of_the_first_and_its_letter_a_later_one(driver, adapter):
    back = {"x-dead-letter-exchange": driver.exchange, "x-message-ttl": 1000}
    driver.declare(f"{driver.destination}.wait", back, driver.dlx)
    driver.publish(encoded())
    for _ in range(2):
        driver.take(fails=True)
    first, second = opened(adapter(), 2)
    [rejected, expired] = second.headers["x-death"]
    assert (rejected["count"], rejected["time"]) == (2, first.headers["x-death"][0]["time"])
    assert second.failure.time == expired["time"].timestamp() > first.failure.time


INHERITED = [
    {"x-original-queue": "orders", "error_type": "Declined"},
    {"x-original-topic": "orders", "x-exception-message": "closed"},
    {"x-original-exchange": "", "x-original-routingKey": "orders", "x-exception-message": "closed"},
    {"MT-Fault-InputAddress": "rabbitmq://host/orders", "MT-Fault-Timestamp": "2026-01-31T12:00Z"},
    {"NServiceBus.FailedQ": "orders"},
]


def opened(broker, count=1):
    broker.acknowledge(letters := received(broker, count))
    return [parcels.opened(broker._source, letter) for letter in letters]


def test_a_death_beats_the_headers_that_a_message_has_inherited_and_they_stay(driver, adapter):
    pairs = [sorted((n, string(v.encode())) for n, v in each.items()) for each in INHERITED]
    driver.dead_letter([driver.message(b"parcel", headers) for headers in pairs])
    assert [
        (each.failure.type, each.failure.origin, each.copy.message.key, each.copy.message.headers)
        for each in opened(adapter(), len(pairs))
    ] == [("rejected", driver.destination, KEY, headers) for headers in pairs]


def test_an_expiry_beats_them_in_a_queue_that_has_a_consumer(driver, adapter):
    other = driver.declare(f"{driver.destination}.audit")
    driver.call("basic_consume", other, lambda *_: None)
    for queue in (driver.destination, other):
        for headers in INHERITED:
            death = {"x-death": [{"queue": queue, "reason": "expired"}]}
            driver.publish(encoded(headers=headers | death), exchange=driver.dlx)
    origins = [each.failure.origin for each in opened(adapter(), 2 * len(INHERITED))]
    assert origins == [driver.destination] * len(INHERITED) + [other] * len(INHERITED)


def test_a_source_with_fields_believes_a_letter_that_has_copied_a_death(driver, adapter):
    death = {"x-death": [{"queue": driver.destination, "reason": "rejected"}]}
    broker = adapter()
    broker._source = replace(broker._source, fields={"message": "error"})
    for headers in INHERITED:
        driver.publish(encoded(headers=headers | death), exchange=driver.dlx)
    assert {each.failure.origin for each in opened(broker, len(INHERITED))} == {"orders"}


def test_a_publisher_that_cannot_connect_leaves_no_doubt(driver, adapter, closed_port):
    broker = adapter()
    broker._parameters.port = closed_port
    with pytest.raises(Rejected):
        send(broker, driver.destination, driver.message(b"order"))
    assert driver.waiting(driver.destination) == 0


def test_properties_keep_their_bytes_in_every_type_and_where_pika_cannot_decode(driver, adapter):
    def written(headers):
        table = b"".join(bytes([len(name)]) + name.encode() + value for name, value in headers)
        return b"\xa0\x40" + b"\x02\xff\x00" + len(table).to_bytes(4) + table + (2**63).to_bytes(8)

    with pytest.raises(pika.exceptions.InvalidFrameError):
        decoded(written(EVERY_TYPE))
    driver.publish(written(EVERY_TYPE))
    driver.take(fails=True)
    send_back(adapter(), driver)
    [(_, raw, _)] = driver.take()
    # RabbitMQ sorts headers.
    assert raw == written(sorted([*EVERY_TYPE, (MARKER, b"S\x00\x00\x00\x03m/2")]))


def test_of_a_repeated_header_the_broker_itself_keeps_only_the_first(driver):
    twice = [("twice", string(b"2")), ("twice", string(b"1"))]
    driver.publish(join(b"", twice), exchange=driver.dlx)
    assert driver.take(queue=driver.dlq)[0][1] == join(b"", twice[:1])


@pytest.mark.parametrize(
    "headers",
    [
        {"x-death": "text", "x-original-routingKey": 7, "x-original-exchange": ["x"]},
        {"x-death": [1, {"routing-keys": "key", "reason": {}}], "x-delivery-count": 99},
        {"x-death": [{"routing-keys": ["k" * 256]}], "x-original-routingKey": "k" * 256},
    ],
)
def test_forged_failure_headers_leave_the_key_that_the_broker_gave(driver, adapter, headers):
    driver.publish(encoded(headers=headers), exchange=driver.dlx)
    letter, _ = send_back(adapter(), driver)
    assert letter.message.key == KEY


def test_deaths_and_copies_are_stripped_and_user_and_expiration_become_headers(driver, adapter):
    copied = driver.declare(f"{driver.destination}.cc", exchange=driver.dlx, key="copy")
    driver.publish(encoded(headers={"CC": ["copy"], "mine": 1}, user_id="rdq"))
    driver.take(fails=True)
    driver.node.control("add_user", user := uuid4().hex, "secret")
    driver.node.control("set_permissions", user, r"^rdq\.return\.", "^(rdq|orders)", ".*")
    broker = adapter(
        url=f"amqp://{user}:secret@127.0.0.1:{driver.node.port}", no_delivery_limit=True
    )
    assert broker.findings == []
    send_back(broker, driver)
    [(_, raw, _)] = driver.take(fails=True)
    assert decoded(raw).headers == {"mine": 1, "rdq-user-id": "rdq", MARKER: "m/2"}
    assert decoded(raw).user_id is None
    send_back(broker, driver)
    assert driver.take()[0][1] == raw
    assert driver.waiting(copied) == 1

    # The broker removes an expiration when it dead-letters; a republisher does not.
    driver.publish(encoded(expiration="86400000"), exchange=driver.dlx)
    send_back(broker, driver)
    returned = decoded(driver.take()[0][1])
    assert (returned.expiration, returned.headers["rdq-expiration"]) == (None, "86400000")

    forbidden = driver.declare(f"private-{uuid4()}")
    [refusal] = send(broker, forbidden, driver.message(b""))
    assert isinstance(refusal, Unroutable)
    assert "ACCESS_REFUSED" in str(refusal)


def test_a_message_that_has_expired_can_expire_again_and_no_window_begins_before(driver, adapter):
    driver.publish(encoded(expiration="50"))
    broker = adapter()
    [letter] = received(broker)
    _, message = formats.read("rabbitmq", letter, letter.readable)
    trip = Outgoing(message, driver.destination, "m/2", summary=letter.summary)
    assert broker.send([trip]) == [None]
    [again] = received(broker)
    failure, returned = formats.read("rabbitmq", again, again.readable)
    assert (failure.type, again.readable[MARKER], returned) == ("expired", "m/2", message)
    sightings = broker.locate(driver.destination, [Unread(trip.locator, age) for age in (0, 1)])
    assert [sighting.is_passed for sighting in sightings] == [False, True]


@pytest.mark.parametrize(("has_consumer", "was_delayed"), [(False, True), (True, False)])
def test_a_queue_that_is_named_after_an_origin_has_only_delayed_unless_it_has_a_consumer(
    driver, adapter, has_consumer, was_delayed
):
    by_name = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": driver.dlq}
    pen = driver.declare(f"{driver.destination}.pen", by_name)
    driver.publish(encoded(expiration="0"), exchange="", key=pen)
    if has_consumer:
        driver.call("basic_consume", pen, lambda *_: None)
    assert received(adapter())[0].was_delayed == was_delayed


def test_the_check_names_a_queue_whose_consumers_the_user_may_not_count(
    driver, adapter, monkeypatch
):
    by_name = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": driver.dlq}
    pen = driver.declare(f"{driver.destination}.pen", by_name)
    driver.publish(encoded(expiration="0"), exchange="", key=pen)
    broker = adapter(no_delivery_limit=True)
    ask = broker._ask

    def refusing(method, queue, **options):
        """Answer as RabbitMQ does from 4.2.6 on."""
        if queue == pen:
            raise ChannelClosedByBroker(403, "ACCESS_REFUSED")
        return ask(method, queue, **options)

    monkeypatch.setattr(broker, "_ask", refusing)
    assert not received(broker)[0].was_delayed
    [finding] = broker.check()
    assert (f"letters have expired in {pen}" in finding.text, finding.is_fatal) == (True, False)


def test_binary_data_that_was_read_as_text_is_not_sent(driver, adapter):
    bodies = [b"\0\7\xd0\x0f".decode(errors="replace").encode(), b"\0\7\xd0\x0f"]
    messages = [driver.message(body) for body in bodies]
    refusal, confirmed = send(adapter(), driver.destination, *messages)
    assert (type(refusal), confirmed) == (Unroutable, None)
    assert send(adapter(allow_changed=True), driver.destination, *messages) == [None, None]


def test_identity_survives_a_redelivery_and_differs_for_each_queue_of_a_death(driver, adapter):
    second = f"{driver.destination}.2"
    driver.declare(second, {"x-dead-letter-exchange": driver.dlx}, driver.exchange)
    driver.dead_letter(numbered(driver, range(1)))
    driver.take(queue=second, fails=True)
    with closing(adapter()) as interrupted:
        positions = {letter.position for letter in received(interrupted, 2)}
    again = received(adapter(), 2)
    assert [letter.readable["x-delivery-count"] for letter in again] == [1, 1]
    assert ({letter.position for letter in again}, len(positions)) == (positions, 2)


def test_equal_messages_without_an_id_stay_two(driver, intake, letters):
    driver.dead_letter([replace(driver.message(b"same"), properties=encoded())] * 2)
    intake()
    letters.wait_for_dead(2)
    assert letters.payloads() == [b"same", b"same"]


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ({}, None),
        (UNLIMITED, "a policy with a delivery-limit would override"),
        (QUORUM, "x-delivery-limit = -1"),
        ({**QUORUM, "x-delivery-limit": 5}, "current is '5'"),
        ({**UNLIMITED, "x-max-length": 5}, "no_delivery_limit = true"),
        ({"x-queue-type": "stream"}, "must be a classic or quorum queue"),
    ],
)
def test_a_source_that_may_drop_what_a_reader_held_is_refused(driver, adapter, arguments, words):
    source = driver.declare(f"{driver.dlq}.2", arguments, driver.dlx)
    driver.dead_letter(numbered(driver, range(1)))
    findings = adapter(source).findings
    assert [(words in f.text, f.is_fatal) for f in findings] == (
        [(True, arguments != UNLIMITED)] if words else []
    )
    if arguments.get("x-queue-type") != "stream":
        [(method, _, _)] = driver.take(queue=source)
        assert not method.redelivered


def test_a_climbing_delivery_count_stops_the_source_once_the_letter_is_safe(driver, adapter):
    limited = driver.declare(f"{driver.dlq}.2", QUORUM, driver.dlx)
    driver.dead_letter(numbered(driver, range(1)))
    for source in (driver.dlq, limited) * MANY_DELIVERIES:
        with closing(adapter(source, no_delivery_limit=True)) as interrupted:
            received(interrupted)
    # A policy may override the argument of the first.
    for broker in (adapter(), adapter(limited, no_delivery_limit=True)):
        with pytest.raises(Unsafe, match="delivered 10 times"):
            broker.acknowledge(received(broker))
        broker.close()
    driver.publish(encoded(), b"next", driver.dlx)
    assert [letter.message.body for letter in received(adapter(limited))] == [b"next"]


def test_a_batch_is_published_before_any_confirm_is_awaited(driver, adapter, monkeypatch):
    broker, awaited = adapter(), []
    confirm = publisher.Publisher._on_confirm

    def count(self, frame):
        awaited.append(len(self._unconfirmed))
        confirm(self, frame)

    monkeypatch.setattr(publisher.Publisher, "_on_confirm", count)
    messages = numbered(driver, range(100))
    assert send(broker, driver.destination, *messages) == [None] * 100
    assert awaited[0] == 100
    assert [body for _, _, body in driver.take(100)] == [each.body for each in messages]


def test_each_message_of_a_batch_has_its_own_result(driver, adapter):
    small = {"x-max-length": 1, "x-overflow": "reject-publish"}
    full = driver.declare(f"{driver.destination}.full", small)
    ordinary, wide = driver.message(b""), driver.message(b"", [("h", string(b"x" * 131_072))])
    batch = [
        ("gone", ordinary, Unroutable),
        ("q" * 250, ordinary, Unroutable),
        (full, ordinary, type(None)),
        (full, ordinary, Rejected),
        (driver.destination, wide, Unroutable),
        (driver.destination, ordinary, type(None)),
    ]
    results = adapter().send([Outgoing(m, queue, f"{uuid4()}/2") for queue, m, _ in batch])
    assert [type(result) for result in results] == [kind for _, _, kind in batch]
    assert "no queue 'gone'" in str(results[0])


def test_a_body_beyond_the_brokers_limit_is_permanent_and_sending_goes_on(driver, adapter):
    broker, ordinary = adapter(), driver.message(b"")
    large, behind = send(broker, driver.destination, driver.message(b"x" * 17_000_000), ordinary)
    assert (type(large), type(behind)) == (Unroutable, Unconfirmed)
    assert "larger than" in str(large)
    assert send(broker, driver.destination, ordinary) == [None]


def test_a_message_that_no_queue_takes_is_not_sent(driver, adapter, monkeypatch):
    broker, message = adapter(), driver.message(b"", EVERY_TYPE)
    assert send(broker, driver.destination, message) == [None]
    driver.call("queue_delete", driver.destination)
    with monkeypatch.context() as race:
        race.setattr(publisher.Publisher, "_route", lambda *_: None)  # deleted after the binding
        [refusal] = send(broker, driver.destination, message)
    assert isinstance(refusal, Unroutable)
    assert "NO_ROUTE" in str(refusal)
    driver.declare(driver.destination)
    assert send(broker, driver.destination, message) == [None]
    assert len(driver.take()) == 1


def test_heartbeats_keep_the_letters_while_the_database_is_down(driver, adapter):
    driver.dead_letter(numbered(driver, range(1)))
    broker = adapter(client={"heartbeat": 60})
    assert send(broker, driver.destination, driver.message(b"")) == [None]
    held = received(broker)
    # A short timeout would fail on a machine that stalls, so our timers are brought forward.
    links = [broker._connection._pika, broker._publisher.connection._pika]
    assert [link.params.heartbeat for link in links] == [60, 60]
    before, now = [link.frames_sent for link in links], time.monotonic
    with pytest.MonkeyPatch.context() as later:
        later.setattr(pika._utils, "time_now", lambda: now() + 31)
        broker.keep_alive(held)
    assert [link.frames_sent for link in links] == [count + 1 for count in before]
    broker.acknowledge(held)
    assert broker.backlog().lag == 0


def test_under_an_alarm_letters_are_still_read_and_no_more_are_sent(driver, adapter, monkeypatch):
    driver.dead_letter(numbered(driver, range(1)))
    wait_until(lambda: driver.waiting(driver.dlq), PATIENCE)
    broker = adapter()
    alarm = "rabbit_alarm:{}_alarm({})."
    resource = "{resource_limit, memory, node()}"
    driver.node.control("eval", alarm.format("set", f"{{{resource}, []}}"))
    try:
        monkeypatch.setattr(publisher, "TIMEOUT", 0.1)
        [result] = send(broker, driver.destination, driver.message(b"x" * 1_000_000))
        assert isinstance(result, Unconfirmed)
        wait_until(lambda: broker.backlog().is_blocked, PATIENCE)
        broker.acknowledge(received(broker))
        assert broker.backlog().lag == 0
    finally:
        driver.node.control("eval", alarm.format("clear", resource))
    wait_until(lambda: not broker.backlog().is_blocked, PATIENCE)
    monkeypatch.setattr(publisher, "TIMEOUT", PATIENCE)
    assert send(broker, driver.destination, driver.message(b"")) == [None]


def test_lag_counts_what_is_held_and_a_consumer_is_the_sign_of_life(driver, adapter):
    driver.dead_letter(numbered(driver, range(3)))
    broker = adapter(prefetch=2)
    held = received(broker, 2)
    wait_until(lambda: broker.backlog().lag == 3, PATIENCE)
    broker.acknowledge(held)
    wait_until(lambda: broker.backlog().lag == 1, PATIENCE)
    assert (broker.consumer(driver.destination).is_listening, broker.consumer("gone")) == (
        False,
        None,
    )
    driver.consume(fails=False)
    assert broker.consumer(driver.destination).is_listening


def test_the_window_begins_only_when_the_consumer_has_emptied_its_queue(driver, adapter):
    broker, silence = adapter(), Silence(window=1)
    driver.call("basic_qos", prefetch_count=1)
    driver.call("basic_consume", driver.destination, lambda *_: None)  # stuck at its first
    assert send(broker, driver.destination, *numbered(driver, range(2))) == [None] * 2
    for now in (0, 10):
        silence.see(now, now, broker.consumer(driver.destination))
    assert (silence.is_listening, silence.settled(100)) == (True, None)
    driver.take()
    silence.see(20, 20, broker.consumer(driver.destination))
    assert silence.settled(100) == 20


def test_a_source_that_is_deleted_is_an_error_and_not_silence(driver, adapter):
    broker = adapter()
    assert broker.receive(0) == []
    driver.call("queue_delete", driver.dlq)
    with pytest.raises((ConnectionError, ChannelClosedByBroker), match=driver.dlq):
        received(broker)


@pytest.mark.parametrize(
    "url", ["amqp://", "amqp://host", "amqp://user@host", "amqp://user:secret@", "http://u:p@host"]
)
def test_there_is_no_default_host_user_or_password(url):
    with pytest.raises(ValueError, match="USER:PASSWORD@HOST"):
        connection.parameters(Source("q", "rabbitmq", url, "dlq"))


def test_a_letter_that_was_collected_before_there_was_a_return_to_joins_its_task(
    driver, intake, letters
):
    letters.alter(max_attempts=1, ambiguous_attempts=1)
    driver.publish(encoded(message_id="names no queue"), exchange=driver.dlx)
    process = intake(return_to=None)
    [letter] = letters.wait_for_dead(1)
    assert process.stop() == 0
    intake()
    letters.send_back()
    driver.take(fails=True)
    assert [dead.task_id for dead in letters.wait_for_dead(1)] == [letter.task_id]
    assert letters.outcomes(letter.task_id) == ["FAILED", "FAILED"]


def test_each_failure_with_the_same_id_and_body_is_kept(driver, intake, letters):
    message = driver.message(b"sync")
    intake()
    for count in (1, 2, 3):
        driver.park(message)
        letters.wait_for_dead(count)


def test_recovery_stops_and_keeps_a_message_that_its_consumer_publishes_anew(
    driver, intake, letters
):
    def publish_anew(successes):
        [(_, _, body)] = driver.take()
        # Until then the intake may have the trip locked, and the letter would not count as a round.
        presumed = "select from rdq.trip where presumed"
        wait_until(lambda: letters.db.execute(presumed).rowcount == successes, PATIENCE)
        # Skips the rounds from 3 to 18, each of which would wait for a probe.
        letters.db.execute(
            """update rdq.task set headers = headers || '{"rdq_round": "18"}'"""
            " where headers ->> 'rdq_round' = '2'"
        )
        driver.publish(encoded(), body + b"!")
        driver.take(fails=True)

    recovering(letters)
    driver.dead_letter([driver.message(b"order")])
    intake(window="300ms")
    for successes in range(1, 5):
        publish_anew(successes)
    [kept] = letters.wait_for_dead(1)
    noted = "select payload, headers ->> 'rdq_recovery' from rdq.task where id = %s"
    assert letters.db.execute(noted, [kept.task_id]).fetchall() == [(b"order!!!!", "may_loop")]

    # Recovery sends the oldest first, so it has passed over the kept letter.
    driver.dead_letter([driver.message(b"another")])
    assert [body for _, _, body in driver.take()] == [b"another"]
    assert (letters.status(kept.task_id), letters.outcomes(kept.task_id)) == ("DEAD", ["FAILED"])


def test_a_queue_without_consumers_was_read_only_if_it_would_dead_letter_an_expiry(
    driver, intake, letters
):
    driver.dead_letter([driver.message(b"rejected")])
    driver.park(driver.message(b"republished"), error="KeyError")
    process = intake(window="300ms")
    ids = {letter.error_type: letter.task_id for letter in letters.wait_for_dead(2)}
    letters.send_back()
    wait_until(lambda: process.metric("rdq_source_sends_total") == 2, PATIENCE)
    for _ in ids:
        driver.poll()
    letters.wait_for("SUCCEEDED", ids["rejected"], seconds=PATIENCE)
    assert letters.status(ids["KeyError"]) == "IN_FLIGHT"


@pytest.mark.parametrize(("arguments", "is_read"), [(None, True), (QUORUM, False)])
def test_no_message_and_no_consumer_is_believed_only_of_a_classic_queue(
    driver, adapter, arguments, is_read
):
    queue, broker = driver.declare(f"{driver.destination}.other", arguments), adapter()
    sent = [Unread({"needs_consumer": False}, 1)]
    assert broker.locate(queue, sent) == [(is_read, True)]
    assert (broker.consumer(queue) is not None) == is_read
    driver.call("basic_consume", queue, lambda *_: None)
    wait_until(lambda: broker.locate(queue, sent) == [(True, True)], PATIENCE)


def test_a_task_of_celery_returns_without_the_time_after_which_it_is_discarded(driver, adapter):
    driver.publish(encoded(headers={"task": "pay", "id": "7", "expires": "2020-01-01T00:00:00Z"}))
    driver.take(fails=True)
    send_back(adapter(), driver)
    assert {*decoded(driver.take()[0][1]).headers} == {"task", "id", "rdq-expires", MARKER}


def recovering(letters):
    letters.alter(recover={"every": "1 second"})
    # RabbitMQ dates a letter in whole seconds.
    letters.db.execute("update rdq.recovery_queue set since = since - interval '1 minute'")


@pytest.mark.parametrize("is_of_earlier_release", [False, True])
def test_only_a_person_sends_a_task_of_celery_that_has_expired(
    is_of_earlier_release, driver, intake, letters
):
    recovering(letters)
    letters.db.execute("select rdq.pause_queue('q')")
    for name, hours in {"past": -1, "soon": 1, "distant": 1_000_000}.items():
        expires = (datetime.now(UTC) + timedelta(hours=hours)).isoformat()
        headers = {"task": "pay", "id": name, "expires": expires}
        driver.publish(encoded(headers=headers), name.encode())
    driver.take(3, fails=True)
    intake(window="300ms")
    letters.wait_for_dead(3)
    if is_of_earlier_release:
        letters.db.execute("update rdq.attempt set life_deadline = null")
    letters.db.execute("select rdq.resume_queue('q')")
    got = {body: decoded(raw) for _ in range(2) for _, raw, body in driver.take()}
    assert {body for body in got if "expires" in got[body].headers} == {b"soon", b"distant"}
    assert 0 < int(got[b"soon"].expiration) < 3_600_000
    left_out = "select reason, letters from rdq.left_out('q') where reason is not null"
    wait_until(lambda: letters.db.execute(left_out).fetchall() == [("expired", 1)], PATIENCE)
    letters.send_back()
    [(_, raw, body)] = driver.take()
    assert (body, "expires" in decoded(raw).headers) == (b"past", False)


def test_a_letter_outlives_probes_that_expire_while_its_consumer_is_away(driver, intake, letters):
    recovering(letters)
    arguments = {"x-dead-letter-exchange": driver.dlx, "x-message-ttl": 0}
    driver.dead_letter([driver.message(b"order")])
    wait_until(lambda: driver.waiting(driver.dlq), PATIENCE)
    driver.drop()
    driver.declare(driver.destination, arguments, driver.exchange)
    intake()
    expired = "select from rdq.attempt where error_type = 'expired' and extra = 'probe'"
    wait_until(lambda: letters.db.execute(expired).rowcount >= 2, PATIENCE)
    assert ([body for _, _, body in driver.take()], letters.count()) == ([b"order"], 1)


def test_a_check_says_that_republished_letters_cannot_recover(driver, intake, letters):
    """Symfony's failure transport publishes a message anew, with its stamps as headers."""
    stamp = r"X-Message-Stamp-Symfony\Component\Messenger\Stamp\SentToFailureTransportStamp"
    recovering(letters)
    driver.dead_letter([driver.message(b"rejected")])
    driver.park(driver.message(b"{}"), **{stamp: '[{"originalReceiverName":"async"}]'})
    wait_until(lambda: driver.waiting(driver.dlq) == 2, PATIENCE)
    check = intake("--check")
    assert check.process.wait(PATIENCE) == 8
    assert "if they failed again (1 of the next 2 letters): let the broker" in check.output
    assert letters.count() == 0

    letters.db.execute("select rdq.pause_queue('q')")
    intake()
    letters.wait_for_dead(2)
    check = intake("--check")
    assert check.process.wait(PATIENCE) == 8
    assert "if they failed again (1 of the newest 2 dead letters)" in check.output


def test_no_delivery_is_spent_while_no_letter_can_be_stored(driver, intake, letters, database):
    driver.dead_letter(numbered(driver, range(1)))
    wait_until(lambda: driver.waiting(driver.dlq), PATIENCE)
    blocked = "select from pg_locks where relation = 'rdq.origin'::regclass and not granted"
    with psycopg.connect(database) as holder:
        holder.execute("lock table rdq.origin")
        intake()
        wait_until(lambda: letters.db.execute(blocked).fetchall(), PATIENCE)
        assert driver.waiting(driver.dlq) == 1
    letters.wait_for_dead(1)
