"""Python's guards and plain functions, sync and async."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, nullcontext
from copy import deepcopy
from uuid import uuid4

from psycopg_pool import AsyncConnectionPool, ConnectionPool

from rdq_runner import Handed, Handlers, Runner, call_id, guard, guard_async, guarded, guarded_async
from tests.calls import charges
from tests.calls.way import DONE, STORED, Way


def told(result):
    if isinstance(result, Exception):
        return repr(result)
    return STORED if isinstance(result, Handed) else DONE


class InPython(Way):
    def declare(self, handlers):
        """Register the handler, and return what a request calls with its order."""
        raise NotImplementedError

    def post(self, key, **order):
        charges.post(self.partner_url, self.timeout, key, **order)

    def payload(self, order):
        return {"currency": "EUR", **order} if self.is_next_release else order

    def call(self, orders):
        def request(order):
            with pool.connection() if pool else nullcontext():
                return charge(order)

        with ExitStack() as stack:
            pool = self.holds_connections and stack.enter_context(
                ConnectionPool(self.dsn, open=False)
            )
            charge = self.declare(Handlers())
            threads = stack.enter_context(ThreadPoolExecutor(len(orders)))
            calls = [threads.submit(request, order) for order in deepcopy(orders)]
        return [told(call.exception() or call.result()) for call in calls]

    def work(self):
        self.declare(handlers := Handlers())
        return Runner(self.dsn, queues=[self.queue], handlers=handlers)


class InAsyncPython(InPython):
    async def post(self, key, **order):
        await asyncio.to_thread(super().post, key, **order)

    def call(self, orders):
        return [*map(told, asyncio.run(self._call(deepcopy(orders))))]

    async def _call(self, orders):
        async def request(order):
            async with pool.connection() if pool else nullcontext():
                return await charge(order)

        async with AsyncExitStack() as stack:
            pool = self.holds_connections and await stack.enter_async_context(
                AsyncConnectionPool(self.dsn, open=False)
            )
            charge = self.declare(Handlers())
            return await asyncio.gather(*map(request, orders), return_exceptions=True)


class Guard(InPython):
    name = "guard"

    def declare(self, handlers):
        def charge(key, order):
            with guard(self.dsn, "q", "charge", order, task_id=key, http_errors=True) as state:
                self.post(key, **order)
            return state.handed

        handlers.handler("charge", http_errors=True)(lambda task: charge(task.id, task.json()))
        return lambda order: charge(uuid4(), self.payload(order))


class GuardAsync(InAsyncPython):
    name = "guard_async"

    def declare(self, handlers):
        async def charge(key, order):
            options = {"task_id": key, "http_errors": True}
            async with guard_async(self.dsn, "q", "charge", order, **options) as state:
                await self.post(key, **order)
            return state.handed

        @handlers.handler("charge", http_errors=True)
        async def retry(task):
            await charge(task.id, task.json())

        return lambda order: charge(uuid4(), self.payload(order))


ONCE = {
    "task": lambda key, **order: {"payload": order, "task_id": key},
    "attempts": 1,
    "http_errors": True,
}


class Guarded(InPython):
    name = "guarded"

    def declare(self, handlers):
        charge = guarded(self.dsn, "q", "charge", **ONCE)(self.post)
        handlers.handler("charge", http_errors=True)(lambda task: charge(task.id, **task.json()))
        return lambda order: charge(uuid4(), **self.payload(order))


class GuardedAsync(InAsyncPython):
    name = "guarded_async"

    def declare(self, handlers):
        charge = guarded_async(self.dsn, "q", "charge", **ONCE)(self.post)

        @handlers.handler("charge", http_errors=True)
        async def retry(task):
            await charge(task.id, **task.json())

        return lambda order: charge(uuid4(), **self.payload(order))


class Function(InPython):
    name = "function"

    def releases(self):
        def first(order: int, items: list[str]):
            self.post(call_id(), order=order, items=items)

        def second(order: int, items: list[str], currency: str = "EUR"):
            self.post(call_id(), order=order, items=items, currency=currency)

        return first, second

    def declare(self, handlers):
        decorate = handlers.function("charge", queue="q", connection=self.dsn, http_errors=True)
        charge = decorate(self.releases()[self.is_next_release])
        return lambda order: charge(**order)


class FunctionAsync(Function, InAsyncPython):
    name = "function_async"

    def releases(self):
        async def first(order: int, items: list[str]):
            await self.post(call_id(), order=order, items=items)

        async def second(order: int, items: list[str], currency: str = "EUR"):
            await self.post(call_id(), order=order, items=items, currency=currency)

        return first, second


WAYS = [Guard, GuardAsync, Guarded, GuardedAsync, Function, FunctionAsync]
