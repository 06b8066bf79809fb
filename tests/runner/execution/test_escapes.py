"""A task has the outcome of its own handler's work, whatever the handler forks or returns."""

import asyncio

import pytest

from rdq_runner.tasks import attempts
from rdq_runner.tasks.outcomes import Success
from rdq_runner.testing import make_task
from rdq_runner.tuning import Tuning
from tests.runner.execution.escapes import handlers
from tests.runner.ordeals import registered
from tests.support.waiting import wait_until

OPTIONS = ("--handlers", "tests.runner.execution.escapes", "--concurrency", "1", "--until-idle")


@pytest.fixture
def submit(queue, tmp_path):
    """Submit a task whose handler notes what happens in a file that is named after its order."""
    queue.alter(ladder=["1 hour"])
    queue.db.execute("create table public.trace (one integer)")
    return lambda kind, do: queue.submit(kind, do=do, file=str(tmp_path / do))


def ending(queue, task):
    [attempt] = queue.history(task)
    return attempt.error_type or attempt.outcome


def rows(queue):
    return queue.db.execute("select count(*) from trace").fetchone()[0]


@pytest.mark.parametrize("kind", handlers)
def test_a_fork_ends_where_it_leaves_the_handler(queue, submit, run, tmp_path, kind):
    codes = {"fork and return": 0, "fork and exit": 3, "fork and raise": 1, "fork in the hook": 0}
    tasks = [submit(kind, do) for do in [*codes, "raise", "return"]]
    assert run(*OPTIONS).ended() == 0
    endings = [ending(queue, task) for task in tasks]
    assert endings == ["SUCCEEDED"] * 4 + ["rdq_runner.Permanent", "SUCCEEDED"]
    for do, code in codes.items():
        notes = (tmp_path / do).read_text().splitlines()
        assert notes == [f"fork ended with {code}", "handler returned", "hook left"]
    assert rows(queue) == 5 * ("transactional" in kind)


@pytest.mark.parametrize("kind", handlers)
def test_work_that_a_handler_returns_is_waited_for_or_refused(queue, submit, start, kind):
    expected = dict.fromkeys(["generator", "async generator", "future of a generator"], "TypeError")
    expected["future"] = "rdq_runner.Permanent"
    if "async" in kind:
        expected |= dict.fromkeys(["coroutine", "asyncio task"], "rdq_runner.Permanent")
    else:
        expected["coroutine"] = "TypeError"
    tasks = {do: submit(kind, do) for do in expected}
    start(handlers=handlers, concurrency=1)
    wait_until(lambda: all(queue.history(task)[:1] for task in tasks.values()))
    assert {do: ending(queue, task) for do, task in tasks.items()} == expected
    assert rows(queue) == 0


def test_an_async_handler_may_return_what_awaits_to_itself():
    class Pool:
        def __await__(self):
            yield from asyncio.sleep(0).__await__()
            return self

    async def act(task):
        return Pool()

    handler = registered(act).registration("act")
    assert asyncio.run(attempts.attempt_async(handler, make_task(b""))) == Success()


def test_what_children_print_arrives_and_the_last_one_calls_its_exit_functions(
    submit, run, tmp_path, monkeypatch
):
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    for do in ("print and crash", "print", "print"):
        submit("process", do)
    runner = run(*OPTIONS)
    assert runner.ended() == 0
    assert runner.output.splitlines().count("printed") == 3
    assert (tmp_path / "print").read_text().count("exit function called") == 2


def test_a_child_that_is_replaced_calls_its_exit_functions(queue, submit, start, tmp_path):
    start(handlers=handlers, tuning=Tuning(attempts_per_child=1))
    queue.wait_for("SUCCEEDED", submit("process", "print"))
    wait_until(lambda: "exit function called" in (tmp_path / "print").read_text())
