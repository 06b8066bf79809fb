"""What becomes of a task whose request has met a stale connection."""

import errno
from uuid import uuid4

import psycopg
import pytest
from prometheus_client import CollectorRegistry
from psycopg.conninfo import make_conninfo

from rdq_runner.callbacks import pool, requests
from rdq_runner.callbacks.destinations import Destinations
from rdq_runner.database.functions import Functions
from tests.runner.callbacks.receivers import answer
from tests.runner.callbacks.reuse.conftest import LONG
from tests.runner.callbacks.reuse.keepers import OK, fin
from tests.support.waiting import wait_until


class Shop:
    """The receiver of the queue, which answers from a script, and with OK after its end."""

    def __init__(self, queue, keep):
        self.queue, self.script = queue, []
        self.receiver = keep(lambda *call: (self.script.pop(0) if self.script else OK)(*call))
        queue.set_endpoint(self.receiver.url, timeout=LONG)

    def play(self, *script):
        """Leave an idle connection, and then run a task to its end."""
        for _ in range(1 if self.receiver.requests else 2):
            self.queue.wait_for("SUCCEEDED", self.queue.send())
        self.script += script
        task = self.queue.send()
        wait_until(lambda: self.queue.status(task) in ("SUCCEEDED", "DEAD"))
        return task

    def story(self, task):
        """Return how often a task has arrived, and how its attempts have ended."""
        ends = [one.error_class or one.outcome for one in self.queue.history(task)]
        return self.receiver.arrivals[str(task)], " ".join(ends)


@pytest.fixture
def shop(queue, keep, monkeypatch):
    monkeypatch.setattr(pool, "PAUSE_SECONDS", 0.0)
    return Shop(queue, keep)


def test_it_is_sent_again_and_the_history_and_a_metric_say_so(shop, queue, start):
    start(registry=(registry := CollectorRegistry()))
    task = shop.play(fin)
    assert shop.story(task) == (2, "SUCCEEDED")
    assert queue.last(task).detail == {"resent": True}
    assert [one.body for one in shop.receiver.requests[-2:]] == [b"{}"] * 2
    labels = {"queue": "q", "handler": "hook"}
    assert registry.get_sample_value("rdq_callback_resends_total", labels) == 1


@pytest.mark.parametrize("status", [400, 405, 414, 422])
def test_a_rejection_decides_its_attempt_although_the_receiver_would_accept_a_repeat(
    shop, queue, start, status
):
    start()
    reject = answer(status, "Connection: close", body=b"unknown sku")
    for script in ([reject], [fin, reject]):
        task = shop.play(*script)
        assert shop.story(task) == (len(script), "PERMANENT")
        detail = queue.last(task).detail
        assert (detail["reused"], detail["body"]) == (True, "unknown sku")


def test_a_421_is_retried_on_a_new_connection_where_it_is_final(shop, start):
    start()
    assert shop.story(shop.play(answer(421))) == (2, "TRANSIENT SUCCEEDED")
    assert shop.story(shop.play(answer(421), answer(421))) == (2, "TRANSIENT PERMANENT")


def test_a_408_is_not_sent_again_before_its_wait(shop, queue, start):
    start()
    shop.play()
    shop.script.append(answer(408, "Retry-After: 7200", "Connection: close"))
    queue.wait_for_outcomes("FAILED", task := queue.send())
    assert shop.story(task) == (1, "TRANSIENT")
    assert queue.last(task).detail["reused"]
    assert (queue.task(task).next_attempt_at - queue.last(task).finished_at).total_seconds() >= 7200


def test_a_second_request_has_the_class_of_its_answer_and_leaves_the_task_in_doubt(
    shop, queue, start
):
    start()
    for second, error_class in [
        (fin, "AMBIGUOUS"),
        (answer(501, "Connection: close"), "AMBIGUOUS"),
        (answer(408), "TRANSIENT"),
        (answer(503), "TRANSIENT"),
        (answer(409), "TRANSIENT"),
        (answer(409, "Retry-After: 0"), "TRANSIENT"),
    ]:
        task = shop.play(fin, second, answer(409))
        assert shop.story(task) == (4, f"{error_class} TRANSIENT SUCCEEDED")
        assert queue.history(task)[0].detail["resent"]


def test_it_stays_in_doubt_if_the_runner_cannot_connect_again(shop, queue, start, monkeypatch):
    def lack(*_):
        raise OSError(errno.EMFILE, "Too many open files")

    def fin_and_break_once(owner, name, broken):
        def behave(*call):
            monkeypatch.setattr(owner, name, once)
            fin(*call)

        def once(*_):
            monkeypatch.setattr(owner, name, whole)
            return broken()

        whole = getattr(owner, name)
        return behave

    start()
    for fault in [(requests, "Socket", lack), (Destinations, "refusal", lambda: "it is private")]:
        task = shop.play(fin_and_break_once(*fault), answer(409))
        assert shop.story(task) == (3, "AMBIGUOUS TRANSIENT SUCCEEDED")
        assert queue.history(task)[0].detail.items() >= {("sent", True), ("resent", False)}


def test_it_is_not_sent_again_if_that_was_forbidden_meanwhile(shop, queue, start, database):
    def fin_after(statement):
        def behave(*call):
            with psycopg.connect(database) as other:
                other.execute(statement)
            fin(*call)

        return behave

    start()
    task = shop.play(fin_after("select rdq.cancel(task_id) from rdq.lease"))
    queue.wait_for_late_report(task)
    assert shop.receiver.arrivals[str(task)] == 1
    task = shop.play(fin_after("""select rdq.alter_queue('q', '{"ambiguous_attempts": 1}')"""))
    assert shop.story(task) == (1, "AMBIGUOUS")


def test_the_question_outlives_the_session_that_asks_it(shop, start, monkeypatch):
    def end_session(rdq, *_):
        monkeypatch.setattr(Functions, "may_resend", may_resend)
        rdq._rows("select pg_terminate_backend(pg_backend_pid()), pg_sleep(3600)")

    may_resend = Functions.may_resend
    monkeypatch.setattr(Functions, "may_resend", end_session)
    start()
    assert shop.story(shop.play(fin)) == (2, "SUCCEEDED")


def test_the_switch_gives_each_request_a_new_connection(shop, start):
    start(reuse_connections=False)
    shop.play()
    assert shop.receiver.connections == 3


def test_the_capability_worker_is_enough_to_send_again(shop, start, db, database):
    role = f"rdq_test_{uuid4().hex}"
    db.execute(f"create role {role}")
    db.execute("select rdq.grant_access(%s, 'worker')", [role])
    runner = start(dsn=make_conninfo(database, options=f"-c role={role}"))
    try:
        assert shop.story(shop.play(fin)) == (2, "SUCCEEDED")
    finally:
        runner.stop()
        db.execute(f"drop owned by {role}; drop role {role}")
