"""Handlers for test_sentry.py, in a module that a child process imports quickly."""

import asyncio
import subprocess
from contextlib import nullcontext
from contextvars import Context
from urllib.request import ProxyHandler, build_opener

import sentry_sdk
from sentry_sdk.tracing_utils import record_sql_queries


class Card:
    def __init__(self, number):
        self.number = number

    def __repr__(self):
        return self.number

    def __sentry_repr__(self):
        return "a card"


def own_scope(task):
    return sentry_sdk.isolation_scope() if task.json()["has_own_scope"] else nullcontext()


def introduce(task):
    sentry_sdk.set_extra("card", Card(task.json()["card"]))
    sentry_sdk.set_context("order", {"of": str(task.id)})
    sentry_sdk.set_user({"id": str(task.id)})
    sentry_sdk.set_tag(str(task.id), "mine")
    sentry_sdk.add_breadcrumb(category="own", message=f"{task.id} {task.attempt_count}")


def fail(task):
    url, card = task.json()["url"], task.json()["card"]
    subprocess.run(["true", card], check=True)
    with record_sql_queries(None, f"select %s, '{card}'", [card], "format", executemany=False):
        pass  # as Sentry's integrations for Django and SQLAlchemy record a query
    try:
        build_opener(ProxyHandler({})).open(url)
    except OSError as error:
        raise LookupError(f"no answer from {url}") from error


def tell(task):
    def say(card):
        sentry_sdk.capture_message("declined")

    say(task.json()["card"])
    Context().run(say, task.json()["card"])  # as in a thread that is older than the attempt


def work(task, *_):
    introduce(task)
    try:
        fail(task)
    except LookupError:
        sentry_sdk.capture_exception(tags={"by": "handler"})  # the death is no duplicate of this
        raise


async def work_async(task, *_):
    introduce(task)
    await asyncio.sleep(0)  # lets the other coroutines introduce themselves
    fail(task)
