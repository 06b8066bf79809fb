"""The limits of `call_id`, and what a caller learns. tests/calls has the promise itself."""

import asyncio
import copy
from concurrent.futures import ThreadPoolExecutor
from dataclasses import fields
from uuid import uuid4, uuid5

import pytest

from rdq_runner import Handlers, Transient, call_id, guard, guarded, guarded_async


@pytest.fixture
def handlers():
    return Handlers()


@pytest.fixture
def seen():
    return []


@pytest.fixture
def charge(rdq, handlers, seen):
    @handlers.function("charge", queue="q", connection=rdq.connection)
    def charge(fails: bool = False):
        seen.append(call_id())
        if fails:
            raise Transient("down")

    return charge


def test_it_is_the_id_of_the_task_however_that_was_made(rdq, handlers, charge, seen):
    chosen = uuid4()
    ids = [charge(True).task_id, charge.using(task_id=str(chosen))(True).task_id]
    assert (seen, ids[0].version, ids[1]) == (ids, 7, chosen)
    ids.append(charge.submit(rdq.connection))
    rdq.advance(100)
    rdq.drain(handlers)
    assert sorted(seen[2:]) == sorted(ids)


def test_a_call_that_joins_by_its_key_is_retried_as_the_task_it_joined(rdq, handlers, charge, seen):
    first, second = (charge.using(dedupe_key=7)(True) for _ in range(2))
    rdq.advance(100)
    rdq.drain(handlers)
    assert first.task_id == second.task_id == seen[0] == seen[2] != seen[1]


def test_an_inner_call_never_has_the_id_of_the_outer_one(rdq, handlers, charge, seen):
    @handlers.function("order", queue="q", connection=rdq.connection)
    def order():
        charge(), charge(), charge.__wrapped__()
        seen.append(call_id())
        raise Transient("down")

    handed = order()
    rdq.advance(100)
    rdq.run_one(handlers)
    assert seen[3::4] == [handed.task_id] * 2
    assert len({*seen}) == 7


def test_in_a_handler_it_is_new_in_each_attempt_unless_it_is_derived(rdq, handlers, charge, seen):
    @handlers.handler("order")
    def order(task):
        charge()
        charge.using(task_id=uuid5(task.id, "charge")).__wrapped__()
        call_id()

    task_id = rdq.submit("q", "order", 1)
    for _ in range(2):
        assert "a handler has task.id" in rdq.run_one(handlers).message
        rdq.advance(100)
    assert seen[1::2] == [uuid5(task_id, "charge")] * 2
    assert len({task_id, *seen}) == 4


def test_it_follows_its_call_through_asyncio_but_not_into_a_pool(handlers):
    @handlers.function("f", queue="q", connection=pytest.fail)
    async def ids():
        with ThreadPoolExecutor() as pool:
            assert isinstance(pool.submit(call_id).exception(), LookupError)
        return {call_id(), await asyncio.to_thread(call_id), call_id()}

    async def together():
        return await asyncio.gather(ids(), ids.__wrapped__())

    [one], [other] = asyncio.run(together())
    assert one != other


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("way", ["function", "guarded"])
def test_handed_is_false_in_place_of_a_result_and_true_as_a_state(rdq, handlers, way, is_async):
    def pay():
        raise Transient("declined")

    async def pay_async():
        pay()

    name = f"pay-{uuid4().hex}"
    with guard(rdq.dsn, "q", name, 1) as state:
        pay()
    assert state.handed

    decorate = handlers.function(name, queue="q", connection=rdq.dsn)
    if way == "guarded":
        options = {"task": lambda: {"payload": 1}, "attempts": 1}
        decorate = (guarded_async if is_async else guarded)(rdq.dsn, "q", name, **options)
    call = decorate(pay_async if is_async else pay)
    results = [asyncio.run(call()) if is_async else call() for _ in range(2)]
    assert not any([*results, copy.copy(results[0])])
    assert [field.name for field in fields(results[0])] == ["task_id", "error"]
