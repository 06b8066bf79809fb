"""What every broker must do. Its test file has a fixture `driver` and a subclass of `Contract`."""

import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Protocol

import psycopg
import pytest

from rdq_brokers.letters import MARKER, Message
from tests.brokers.intakes import PATIENCE, Letters
from tests.support.invariants import assert_conserved
from tests.support.waiting import FULL, wait_until

LETTERS, KILLS = (2000, 50) if FULL else (200, 3)


class Driver(Protocol):
    """A real broker, with a source and a destination that are new, empty and the test's own.

    Its messages are in its own terms: they are only compared with each other.
    """

    # The table [sources.q], without `window`. The key "environment" holds variables for `env:`.
    settings: dict[str, Any]
    # What the consumer reads: the only name in `return_to`, and the handler of the letters.
    destination: str
    # Credentials in `settings` and `mistakes`, which must reach neither a log nor the database.
    secrets: Sequence[str]

    def message(self, body: bytes) -> Message:
        """Return an ordinary message. The body is ASCII."""

    def awkward(self) -> list[Message]:
        """Return all that this broker can carry: NUL, null, hostile headers, its largest body."""

    def mistakes(self) -> list[tuple[dict[str, Any], str]]:
        """Return wrong settings, each with the words that name it: address, password, names."""

    def dead_letter(self, messages: Sequence[Message]) -> None:
        """Let the consumer give up on new messages, each with an identity of its own."""

    def consume(self, *, fails: bool) -> list[Message]:
        """Be the consumer for a moment, and return what has arrived, with the header MARKER.

        It acknowledges the messages or, if it fails, dead-letters them with all their headers.
        The consumer shows no life before the first call, and does while the calls go on.
        """

    def stop(self) -> None:
        """Stop the broker, which keeps its data and address."""

    def start(self) -> None:
        """Start it again, and return when the other methods work."""


def consumed(driver: Driver, count: int, *, fails: bool = False) -> list[Message]:
    """Be the consumer until so many messages have arrived."""
    found: list[Message] = []
    wait_until(lambda: found.extend(driver.consume(fails=fails)) or len(found) >= count, PATIENCE)
    return found


def unmarked(message: Message) -> Message:
    return replace(message, headers=[header for header in message.headers if header[0] != MARKER])


def bodies(numbers: range) -> list[bytes]:
    return [b'{"n": %d}' % number for number in numbers]


def numbered(driver: Driver, numbers: range) -> list[Message]:
    return [driver.message(body) for body in bodies(numbers)]


@pytest.mark.timeout(3600 if FULL else 600)
class Contract:
    def test_letters_are_parked_under_their_consumer(self, driver, intake, letters):
        driver.dead_letter([*numbered(driver, range(3)), *numbered(driver, range(1))])
        process = intake()
        dead = letters.wait_for_dead(4)
        assert letters.payloads() == sorted([*bodies(range(3)), *bodies(range(1))])
        assert {(d.handler, d.dead_reason) for d in dead} == {(driver.destination, "DEAD_LETTERED")}
        wait_until(lambda: process.metric("rdq_source_lag") == 0, PATIENCE)
        assert process.stop() == 0

    def test_any_content_is_taken_and_comes_back_byte_for_byte(self, driver, intake, letters):
        messages = driver.awkward()
        driver.dead_letter(messages)
        process = intake()
        letters.wait_for_dead(len(messages))
        letters.send_back()
        returned = [unmarked(message) for message in consumed(driver, len(messages))]
        missing = [repr(m)[:300] for m in map(unmarked, messages) if m not in returned]
        assert (missing, len(returned)) == ([], len(messages))
        everything = process.output + letters.everything()
        assert not [secret for secret in driver.secrets if secret in everything]

    def test_a_message_that_fails_three_times_is_one_task(self, driver, intake, letters):
        letters.alter(max_attempts=2, ambiguous_attempts=2)
        [sent] = numbered(driver, range(1))
        driver.dead_letter([sent])
        intake()
        [letter] = letters.wait_for_dead(1)
        letters.send_back()
        returned = consumed(driver, 2, fails=True)
        letters.wait_for("DEAD", letter.task_id, seconds=PATIENCE)
        assert [unmarked(message) for message in returned] == [unmarked(sent)] * 2
        assert (letters.count(), letters.outcomes(letter.task_id)) == (1, ["FAILED"] * 3)
        assert_conserved(letters.db)

    def test_success_is_presumed_after_the_window_and_only_while_somebody_listens(
        self, driver, intake, letters
    ):
        driver.dead_letter(numbered(driver, range(1)))
        process = intake(window="1 second")
        [letter] = letters.wait_for_dead(1)
        letters.send_back()
        wait_until(lambda: process.metric("rdq_source_sends_total", result="confirmed"), PATIENCE)
        time.sleep(2)  # the window itself is under test; a slow machine only makes it longer
        assert letters.status(letter.task_id) == "IN_FLIGHT"

        [(listens_since,)] = letters.db.execute("select clock_timestamp()")
        consumed(driver, 1)

        def has_succeeded():
            assert driver.consume(fails=False) == []
            return letters.status(letter.task_id) == "SUCCEEDED"

        wait_until(has_succeeded, PATIENCE)
        assert letters.outcomes(letter.task_id) == ["FAILED", "SUCCEEDED"]
        assert (letters.history(letter.task_id)[1].finished_at - listens_since).total_seconds() >= 1

    def test_mistakes_are_named_without_credentials(self, driver, intake, letters):
        mistakes = driver.mistakes()
        assert mistakes
        checks = [(intake("--check", **settings), words) for settings, words in mistakes]
        for process, words in checks:
            assert process.ended(PATIENCE) == 8, process.output
            assert words in process.output
            assert not [secret for secret in driver.secrets if secret in process.output]

    def test_nothing_is_lost_or_doubled_by_kills_and_restarts_and_an_outage_costs_no_attempt(
        self, driver, intake, own_server
    ):
        """One test, since it takes long to restart a broker."""
        dsn, share = own_server.dsn(), LETTERS // (KILLS + 2)
        messages = numbered(driver, range(LETTERS))
        with psycopg.connect(dsn, autocommit=True) as db:
            letters = Letters(db)
            for kill in range(KILLS):
                driver.dead_letter(messages[kill * share : (kill + 1) * share])
                before, process = letters.count(), intake(dsn=dsn)
                wait_until(lambda before=before: letters.count() > before, PATIENCE)
                process.kill()

        process = intake(dsn=dsn)
        wait_until(lambda: process.metric("rdq_source_up"), PATIENCE)
        own_server.stop("immediate")
        driver.dead_letter(messages[KILLS * share : -share])
        process.wait_for("database unavailable")
        own_server.start()

        with psycopg.connect(dsn, autocommit=True) as db:
            letters = Letters(db)
            wait_until(lambda: letters.count() >= LETTERS - share, PATIENCE)
            driver.stop()
            try:
                wait_until(lambda: process.metric("rdq_source_up") == 0, PATIENCE)
                task_id = letters.dead()[0].task_id
                letters.send_back(task_id)
                errors = process.metric("rdq_source_errors_total")
                wait_until(lambda: process.metric("rdq_source_errors_total") > errors, PATIENCE)
                assert letters.status(task_id) == "PENDING"
                assert letters.outcomes(task_id) == ["FAILED"]
            finally:
                driver.start()
            driver.dead_letter(messages[-share:])
            consumed(driver, 1)
            wait_until(lambda: letters.count() >= LETTERS, PATIENCE)
            wait_until(lambda: process.metric("rdq_source_lag") == 0, PATIENCE)
            assert process.stop() == 0
            assert letters.payloads() == sorted(bodies(range(LETTERS)))
            assert_conserved(db)
            everything = process.output + letters.everything()
            assert not [secret for secret in driver.secrets if secret in everything]
