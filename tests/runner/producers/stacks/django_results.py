"""Tests of results, which test_django_tasks.py copies into a project and runs there."""

import json
import logging
import os
import threading
import time
import unittest
from contextlib import contextmanager
from datetime import timedelta
from importlib import import_module
from uuid import uuid4

import sentry_sdk
from asgiref.sync import async_to_sync
from django.conf import settings
from django.db import connection, transaction
from django.test import override_settings
from django.utils import timezone
from pytest import raises  # noqa: PT013
from sentry_sdk.integrations.django import DjangoIntegration
from sentry_sdk.integrations.logging import LoggingIntegration

from rdq_runner import Handlers, Runner, Snooze
from rdq_runner.django import Backend, dsn, register_tasks
from rdq_runner.sentry import RdqIntegration
from rdq_runner.testing import Sandbox

tasks = import_module(os.environ["PACKAGE"])
UNSTORABLE = {"Unsupported type": {1}, "NaN": float("nan"), "NUL": "\0", "limit": [1e300] * 300}


@tasks.task(takes_context=True)
def play(context, *steps, value=None):
    match steps[context.attempt - 1]:
        case "fail":
            sentry_sdk.set_user({"id": context.task_result.id})
            connection.cursor().execute("select %s::text", [value])
            raise OSError("down")
        case "snooze":
            raise Snooze(60)
        case "cancel":
            connection.cursor().execute("select rdq.cancel(%s::uuid)", [context.task_result.id])
        case "sql":
            Cases.rdq.connection.execute(value)
        case "look":
            own = play.get_result(context.task_result.id)
            return own.status, own.attempts, own.started_at < own.last_attempted_at
    return value


@tasks.task
async def odd(name):
    return UNSTORABLE.get(name, {1: b"one"})


class Cases(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        connection.settings_dict["CONN_MAX_AGE"] = None
        cls.rdq = cls.enterClassContext(Sandbox(dsn()))
        cls.rdq.create_queue("default", max_attempts=2)
        cls.handlers = register_tasks(Handlers())

    def setUp(self):
        self.finished = []
        signal = import_module(f"{tasks.__name__}.signals").task_finished
        signal.connect(self.hear)
        self.addCleanup(signal.disconnect, self.hear)

    def hear(self, task_result, **_):
        self.finished.append(task_result.status)

    def attempt(self, result):
        self.rdq.connection.execute("update rdq.due set due_at = now()")
        self.rdq.run_one(self.handlers)
        result.refresh()
        return result

    def rows(self, result):
        query = "select from rdq.saved_value where task_id = %s"
        return self.rdq.connection.execute(query, [result.id]).rowcount

    def test_a_result_follows_its_task_and_a_snooze_is_no_error(self):
        result = self.attempt(play.enqueue("snooze", "fail", "look"))
        assert (result.status, result.errors, result.finished_at) == ("READY", [], None)
        assert self.attempt(result).status == "READY"
        assert self.attempt(result).return_value == ["RUNNING", 3, True]
        assert [error.exception_class for error in result.errors] == [OSError]
        assert result.started_at < result.last_attempted_at < result.finished_at
        assert self.finished == ["SUCCESSFUL"]

    def test_what_is_read_equals_what_was_enqueued(self):
        for use_tz in (True, False):
            with override_settings(USE_TZ=use_tz), transaction.atomic():
                later = play.using(run_after=timezone.now() + timedelta(hours=1))
                result = later.enqueue("return", value={"a": 1})
                assert async_to_sync(play.aget_result)(result.id) == result
                transaction.set_rollback(True)

    def test_an_unknown_id_leaves_the_transaction_alive(self):
        with transaction.atomic():
            for unknown in (str(uuid4()), "123", None):
                with raises(import_module(f"{tasks.__name__}.exceptions").TaskResultDoesNotExist):
                    play.get_result(unknown)
            connection.cursor().execute("select")

    def test_only_none_costs_no_row(self):
        for value, rows in ((None, 0), (False, 1)):
            result = self.attempt(play.enqueue("return", value=value))
            assert (result.return_value, self.rows(result)) == (value, rows)

    def test_a_value_that_cannot_be_stored_repeats_nothing(self):
        assert self.attempt(odd.enqueue("storable")).return_value == {"1": "one"}
        for reason in UNSTORABLE:
            with self.assertLogs("rdq_runner", "WARNING"):
                result = self.attempt(odd.enqueue(reason))
            assert (result.status, result.attempts) == ("SUCCESSFUL", 1)
            with raises(ValueError, match=reason):
                _ = result.return_value

    def test_a_backend_without_the_option_stores_nothing(self):
        enqueued = play.using(backend="plain").enqueue("return", value=1)
        result = self.attempt(play.get_result(enqueued.id))
        assert self.rows(result) == 0
        with raises(ValueError, match="without the option"):
            _ = result.return_value

    def test_a_subclass_with_results_of_its_own_keeps_them(self):
        for supports in (True, property(lambda _: True)):
            own = type("Own", (Backend,), {"supports_get_result": supports})("plain", {})
            assert own.supports_get_result
            with raises(NotImplementedError):
                own.get_result(str(uuid4()))

    def test_another_backend_without_options_stops_no_enqueue(self):
        other = {"BACKEND": f"{tasks.__name__}.backends.dummy.DummyBackend", "OPTIONS": None}
        with override_settings(TASKS={"other": other} | settings.TASKS), transaction.atomic():
            assert play.using(backend="plain").enqueue("return").status == "READY"
            transaction.set_rollback(True)

    def test_a_cancel_is_a_failure_and_the_history_knows_that_the_work_was_done(self):
        result = self.attempt(play.enqueue("cancel", value=1))
        assert (result.status, result.errors[-1].exception_class) == ("FAILED", RuntimeError)
        assert "CANCELLED" in result.errors[-1].traceback
        late = "select late_outcome from rdq.history(%s)"
        assert self.rdq.connection.execute(late, [result.id]).fetchall() == [("SUCCEEDED",)]

    def test_redact_hides_the_value_but_not_the_status(self):
        done = self.attempt(self.attempt(play.enqueue("fail", "return", value=1)))
        role = f"inspector_{os.getpid()}"
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("""select rdq.alter_queue('default', '{"redact": ["$.value"]}')""")
            cursor.execute(f"create role {role}; select rdq.grant_access('{role}', 'inspector')")
            cursor.execute(f"set local role {role}")
            result = play.get_result(done.id)
            transaction.set_rollback(True)
        assert (result.status, result.kwargs) == ("SUCCESSFUL", {"value": "[rdq:redacted]"})
        assert result.errors[0].traceback.endswith('raise OSError("down")\nOSError: down')
        with raises(ValueError, match="redact"):
            _ = result.return_value

    def test_a_save_whose_function_is_missing_waits_for_it_and_repeats_nothing(self):
        hide = "alter function rdq.save_result rename to missing"
        result = play.enqueue("sql", value=hide)
        with (
            self.assertLogs("rdq_runner", "WARNING") as logs,
            Runner(dsn(), queues=["default"], handlers=register_tasks(Handlers())),
        ):
            while "rdq-runner migrate" not in str(logs.output):
                time.sleep(0.05)
            self.rdq.connection.execute("alter function rdq.missing rename to save_result")
            while not result.is_finished:
                result.refresh()
                time.sleep(0.05)
        assert (result.return_value, result.attempts) == (hide, 1)

    def test_a_save_that_waits_is_no_part_of_the_attempt(self):
        returned, handlers = threading.Event(), Handlers()

        @handlers.around
        @contextmanager
        def note_return(task):
            yield
            returned.set()

        lock = "begin; lock rdq.saved_value in share mode"
        result = play.enqueue("sql", value=lock)
        with Runner(dsn(), queues=["default"], handlers=register_tasks(handlers)):
            has_returned = returned.wait(60)
            self.rdq.connection.execute("rollback")
        result.refresh()
        assert has_returned, "a timeout or a shutdown would have repeated the work"
        assert (result.return_value, result.attempts) == (lock, 1)

    def test_a_save_does_not_hold_up_the_reports_while_its_task_is_locked(self):
        lock = "begin; select from rdq.lease for update"
        waiters = """
            select from pg_locks where not granted and pg_backend_pid() = any(pg_blocking_pids(pid))
            """
        result, has_waited = play.enqueue("sql", value=lock), False
        runner = Runner(dsn(), queues=["default"], handlers=self.handlers)
        with self.assertLogs("rdq_runner", "WARNING") as logs, runner:
            while "another session holds the task" not in str(logs.output):
                has_waited |= bool(self.rdq.connection.execute(waiters).rowcount)
                time.sleep(0.05)
            self.rdq.connection.execute("rollback")
            while not result.is_finished:
                result.refresh()
                time.sleep(0.05)
        assert (has_waited, result.return_value, result.attempts) == (False, lock, 1)

    def test_sentry_hears_once_of_a_death_although_django_logs_it(self):
        events, secret = [], uuid4().hex
        logs = LoggingIntegration(event_level=logging.ERROR)
        sentry_sdk.init(
            before_send=lambda event, _: events.append(event),
            integrations=[RdqIntegration(), DjangoIntegration(), logs],
            auto_enabling_integrations=False,
        )
        result = self.attempt(self.attempt(play.enqueue("fail", "fail", value=secret)))
        [event] = events
        assert event["user"]["id"] == event["tags"]["rdq.task_id"] == result.id
        assert "select %s::text" in json.dumps(event["breadcrumbs"])
        assert secret not in json.dumps(event)
        assert (result.status, len(result.errors), self.finished) == ("FAILED", 2, ["FAILED"])
