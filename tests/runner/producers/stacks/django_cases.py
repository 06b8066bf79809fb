"""Tasks and their tests, which test_django_tasks.py copies into a project and runs there."""

import asyncio
import os
import sys
import unittest
from datetime import datetime, timedelta
from functools import wraps
from importlib import import_module
from uuid import UUID
from zoneinfo import ZoneInfo

from asgiref.sync import async_to_sync
from django.core.exceptions import ImproperlyConfigured
from django.db import connection, transaction
from django.test import override_settings
from django.utils import timezone
from pytest import raises  # noqa: PT013

from rdq_runner import Handlers
from rdq_runner.django import Backend, dsn, register_tasks
from rdq_runner.testing import Sandbox

tasks = import_module(os.environ["PACKAGE"])
signals = import_module(f"{tasks.__name__}.signals")


@tasks.task(takes_context=True)
def flaky(context, failures):
    if context.attempt <= failures:
        raise OSError("down")
    return context.task_result.id


@tasks.task(takes_context=True)
async def Coroutine(context, value):  # noqa: N802
    return [context.attempt, value]


@tasks.task
def echo(a, /, b=2, *rest, c=timedelta.max, **others):
    return [a, b, [*rest], others]


def with_client(function):
    return wraps(function)(lambda *args, region="client": function(region, *args))


@tasks.task(backend="now")
@with_client
def foreign(client, order):
    return [client, order]


class Cases(unittest.TestCase):
    def setUp(self):
        self.rdq = self.enterContext(Sandbox(dsn()))
        self.rdq.create_queue("default", max_attempts=2)
        self.handlers = register_tasks(register_tasks(Handlers()))
        self.heard = []
        for signal in (signals.task_enqueued, signals.task_started, signals.task_finished):
            signal.connect(self.hear, sender=Backend)
            self.addCleanup(signal.disconnect, self.hear, sender=Backend)

    def hear(self, task_result, **_):
        connection.cursor().execute("select")  # Django refuses this on an event loop
        self.heard.append(task_result.status)
        self.last, self.exception = task_result, sys.exception()

    def run_after(self, seconds=0):
        self.rdq.advance(seconds)
        return self.rdq.run_one(self.handlers)

    def test_a_retry_is_not_a_failure(self):
        result = flaky.enqueue(1)
        self.run_after(), self.run_after(600)
        assert self.heard == ["READY", "RUNNING", "RUNNING", "SUCCESSFUL"]
        assert (self.last.return_value, self.last.attempts) == (result.id, 2)
        assert self.rdq.status(UUID(result.id)) == "SUCCEEDED"

    def test_a_death_is_a_failure(self):
        flaky.enqueue(9)
        self.run_after(), self.run_after(600)
        assert self.heard == ["READY", "RUNNING", "RUNNING", "FAILED"]
        assert self.last.errors[0].exception_class is type(self.exception) is OSError

    def test_a_rollback_takes_the_task_with_it(self):
        with transaction.atomic():
            echo.enqueue(1)
            async_to_sync(echo.aenqueue)(1)
            transaction.set_rollback(True)
        assert self.rdq.drain(self.handlers) == []

    def test_arguments_arrive_as_they_were_given(self):
        for args, kwargs in [([1], {}), ([1], {"b": 3}), ([1, 3], {}), ([1, 2, 3], {"a": 4})]:
            echo.enqueue(*args, **kwargs)
            self.run_after()
            assert (self.last.args, self.last.kwargs) == (args, kwargs)
            assert self.last.return_value == echo.call(*args, **kwargs)

    def test_a_coroutine_with_a_capital_runs(self):
        asyncio.run(Coroutine.aenqueue("x"))
        self.run_after()
        assert (self.heard, self.last.return_value) == (
            ["READY", "RUNNING", "SUCCESSFUL"],
            [1, "x"],
        )

    def test_a_decorated_task_of_another_backend_runs(self):
        foreign.using(backend="default").enqueue(7)
        self.run_after()
        assert (self.last.backend, self.last.return_value) == ("default", ["client", 7])

    def test_arguments_that_only_a_decorator_understands_get_no_names(self):
        foreign.using(backend="default").enqueue(8, region="eu")
        self.run_after()
        assert self.last.return_value == ["eu", 8]
        assert self.rdq.submitted()[-1].json() == {"args": [8], "kwargs": {"region": "eu"}}

    def test_an_argument_that_a_patch_has_removed_moves_no_other(self):
        self.rdq.submit("default", "shop.tasks.echo", {"a": 1, "rest": [3]})
        self.run_after()
        assert self.last.return_value == [1, 2, [3], {}]

    def test_run_after_defers(self):
        hour = timedelta(hours=1)
        naive = datetime.now(ZoneInfo("Asia/Tokyo")).replace(tzinfo=None)
        for when, use_tz in [(timezone.now() + hour, True), (hour, True), (naive + hour, False)]:
            with override_settings(USE_TZ=use_tz, TIME_ZONE="Asia/Tokyo"):
                echo.using(run_after=when).enqueue(1)
                assert self.rdq.drain(self.handlers) == []
                assert self.run_after(3600).status == "SUCCEEDED"
                assert self.last.enqueued_at < self.last.finished_at

    def test_what_is_not_supported_is_refused(self):
        with raises(Exception, match="does not support setting priority"):
            echo.using(priority=1)
        with raises(NotImplementedError):
            echo.get_result("1")
        for wrong in ([], [timezone.now()]):
            with raises(TypeError):
                echo.enqueue(*wrong)
        with raises(ImproperlyConfigured, match="no option 'db'"):
            Backend("x", {"OPTIONS": {"db": "default"}})

    def test_only_declared_tasks_run_whatever_a_payload_names(self):
        assert len(self.handlers) == 4
        self.rdq.submit("default", "shop.tasks.echo", {"func": "shop.tasks.with_client"})
        assert "func: no such argument; a: missing" in self.run_after().message
        assert self.heard == ["FAILED"]

    def test_the_check_names_only_the_missing_queue_even_for_a_producer(self):
        role = f"producer_{os.getpid()}"
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute(f"create role {role}; select rdq.grant_access('{role}', 'producer')")
            cursor.execute(f"set local role {role}")
            [warning] = Backend("x", {"QUEUES": ["default", "mails"]}).check(databases=["default"])
            transaction.set_rollback(True)
        assert "'mails'" in warning.msg
