"""guard and guarded: work is done, becomes a task, or raises an exception."""

import asyncio
import logging
import re
import ssl
import traceback
from collections.abc import Callable
from contextlib import AbstractContextManager
from datetime import UTC, datetime
from typing import Any
from uuid import UUID

import psycopg
import pytest
from psycopg.conninfo import make_conninfo
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from rdq_runner import (
    Ambiguous,
    Handed,
    Handlers,
    Permanent,
    Transient,
    guard,
    guard_async,
    guarded,
    guarded_async,
    submit,
)
from tests.conftest import Connect
from tests.runner.producers.conftest import Tasks

NOWHERE = make_conninfo(host="127.0.0.1", port=1, connect_timeout=2)
TRACE = {"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"}

Opener = Callable[[], AbstractContextManager[psycopg.Connection[Any]]]


@pytest.fixture
def opener(database: str, tasks: Tasks) -> Opener:
    return lambda: psycopg.connect(database)


def refused() -> None:
    """Fail like a call to a service that is down."""
    raise ConnectionRefusedError(111, "Connection refused")


def test_a_block_that_succeeds_creates_no_task(opener: Opener, tasks: Tasks) -> None:
    with guard(opener, "payments", "charge", payload="x") as state:
        pass
    assert state.handed is None
    assert tasks.all() == []


def test_the_failure_of_a_block_becomes_a_task_with_its_error_and_stack(
    opener: Opener, tasks: Tasks
) -> None:
    options: Any = {"headers": TRACE, "dedupe_key": "order-1"}
    with guard(opener, "payments", "charge", {"order": 1}, **options) as state:
        refused()
    assert state.handed
    assert isinstance(state.handed.error, ConnectionRefusedError)
    [task] = tasks.all()
    assert task.id == state.handed.task_id
    assert (task.status, task.handler, task.payload) == ("PENDING", "charge", b'{"order": 1}')
    assert (task.headers, task.dedupe_key) == (TRACE, "order-1")
    [attempt] = tasks.history(task.id)
    assert (attempt.outcome, attempt.error_class) == ("FAILED", "TRANSIENT")
    assert attempt.message == "[Errno 111] Connection refused"
    assert "in refused\n    raise ConnectionRefusedError" in attempt.stack


def test_reraise_raises_the_exception_after_the_task_was_submitted(
    opener: Opener, tasks: Tasks
) -> None:
    with (
        pytest.raises(ConnectionRefusedError),
        guard(opener, "payments", "charge", "x", reraise=True),
    ):
        refused()
    assert len(tasks.all()) == 1


def test_the_block_cannot_change_the_payload_of_the_task(opener: Opener, tasks: Tasks) -> None:
    message = {"order": 1}
    with guard(opener, "payments", "charge", payload=message):
        message.clear()
        refused()
    assert [task.payload for task in tasks.all()] == [b'{"order": 1}']


def test_an_invalid_payload_or_option_is_refused_before_the_block(opener: Opener) -> None:
    ran = []
    with pytest.raises(TypeError, match="not JSON"), guard(opener, "p", "h", payload={"a": {1}}):
        ran.append(True)
    with pytest.raises(TypeError, match="'retries'"):
        guard(opener, "p", "h", "x", retries=1).__enter__()  # type: ignore[call-arg]
    with pytest.raises(TypeError, match=r"must be a connection .* not a connection string"):
        guard("dsn", "p", "h", "x").__enter__()
    assert not ran


@pytest.mark.parametrize("kind", [KeyboardInterrupt, SystemExit, asyncio.CancelledError])
def test_exceptions_that_end_the_process_become_no_task(
    opener: Opener, tasks: Tasks, kind: type[BaseException]
) -> None:
    with pytest.raises(kind), guard(opener, "payments", "charge", "x"):
        raise kind

    @guarded(opener, "payments", "charge", task=lambda: {"payload": "x"})
    def call() -> None:
        raise kind

    with pytest.raises(kind):
        call()
    assert tasks.all() == []


def test_a_failed_submit_reaches_the_caller_with_the_first_failure(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("rdq_runner.producers.outages.PATIENCE_SECONDS", 0.3)

    @guarded(lambda: psycopg.connect(NOWHERE), "payments", "charge", task=payload, attempts=1)
    def call(order: int) -> None:
        refused()

    with pytest.raises(psycopg.OperationalError) as by_call:
        call(1)
    with (
        pytest.raises(psycopg.OperationalError) as by_block,
        guard(lambda: psycopg.connect(NOWHERE), "payments", "charge", "x"),
    ):
        refused()
    for raised in (by_call, by_block):
        assert any(isinstance(error, ConnectionRefusedError) for error in chain(raised.value))
        printed = "".join(traceback.format_exception(raised.value))
        assert "in refused" in printed


def chain(error: BaseException) -> list[BaseException]:
    """Return the chain of contexts of an exception."""
    before = error.__context__
    return [] if before is None else [before, *chain(before)]


def test_a_refusal_of_the_task_reaches_the_caller(opener: Opener, tasks: Tasks) -> None:
    with (
        pytest.raises(psycopg.Error, match="no-such-queue") as refusal,
        guard(opener, "no-such-queue", "charge", "x"),
    ):
        refused()
    assert isinstance(refusal.value.__context__, ConnectionRefusedError)


def test_on_the_callers_connection_the_task_is_part_of_its_transaction(
    connect: Connect, tasks: Tasks
) -> None:
    connection = connect(autocommit=False)
    with guard(connection, "payments", "charge", "x"):
        refused()
    assert tasks.all() == []
    connection.rollback()
    with guard(connection, "payments", "charge", "y"), connection.transaction():
        connection.execute("select 1/0")
    connection.commit()
    [task] = tasks.all()
    assert task.payload == b"y"
    assert tasks.history(task.id)[0].error_type == "psycopg.errors.DivisionByZero"


def test_an_aborted_transaction_is_explained(connect: Connect, tasks: Tasks) -> None:
    connection = connect(autocommit=False)
    with (
        pytest.raises(psycopg.errors.InFailedSqlTransaction) as raised,
        guard(connection, "payments", "charge", "x"),
    ):
        connection.execute("select 1/0")
    assert isinstance(raised.value.__context__, psycopg.errors.DivisionByZero)
    assert "connection.transaction()" in raised.value.__notes__[0]


def test_a_pool_provides_a_connection_for_each_task(database: str, tasks: Tasks) -> None:
    with ConnectionPool(database, min_size=1, max_size=1, open=True) as pool:
        for number in range(3):
            with guard(pool.connection, "payments", "charge", number):
                refused()
    assert len(tasks.all()) == 3


def payload(order: Any) -> Any:
    """Return the task for a call."""
    return {"payload": order, "headers": TRACE}


def test_a_call_is_repeated_and_its_result_returned(opener: Opener, tasks: Tasks) -> None:
    calls = []

    @guarded(opener, "payments", "charge", task=payload, attempts=3, delay=0.01)
    def charge(order: int) -> str:
        """Charge."""
        calls.append(order)
        if len(calls) < 3:
            refused()
        return "receipt"

    assert charge(7) == "receipt"
    assert calls == [7, 7, 7]
    assert tasks.all() == []
    assert (charge.__name__, charge.__doc__) == ("charge", "Charge.")


def test_a_call_that_keeps_failing_becomes_a_task(opener: Opener, tasks: Tasks) -> None:
    calls = []

    @guarded(opener, "payments", "charge", task=payload, attempts=3, delay=0.01)
    def charge(order: dict[str, int]) -> str:
        calls.append(order.pop("order"))
        order["order"] = 0
        raise Ambiguous(f"no answer, call {len(calls)}")

    handed = charge({"order": 1})
    assert isinstance(handed, Handed)
    assert len(calls) == 3
    [task] = tasks.all()
    assert task.id == handed.task_id
    assert (task.payload, task.headers) == (b'{"order": 1}', TRACE)
    [attempt] = tasks.history(task.id)
    assert (attempt.error_class, attempt.message) == ("AMBIGUOUS", "no answer, call 3")


@pytest.mark.parametrize(
    ("failure", "status"),
    [(Permanent("card is gone"), "DEAD"), (Transient("busy", retry_after=600), "PENDING")],
    ids=["permanent", "asks for a long wait"],
)
def test_a_permanent_failure_or_a_long_retry_after_becomes_a_task_at_once(
    opener: Opener, tasks: Tasks, failure: Exception, status: str
) -> None:
    calls = []

    @guarded(opener, "payments", "charge", task=payload, attempts=5, reraise=True)
    def charge(order: int) -> None:
        calls.append(order)
        raise failure

    with pytest.raises(type(failure)):
        charge(1)
    assert calls == [1]
    assert [task.status for task in tasks.all()] == [status]
    [wait] = tasks.rows("select max(due_at) - max(created_at) as seconds from rdq.due, rdq.task")
    assert status == "DEAD" or 600 <= wait.seconds.total_seconds() < 660


def test_pauses_double_with_jitter_up_to_a_limit(
    opener: Opener, monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses: list[float] = []
    monkeypatch.setattr("rdq_runner.producers.guard.time.sleep", pauses.append)

    @guarded(opener, "payments", "charge", task=payload, attempts=6, delay=0.5)
    def charge(order: int) -> None:
        raise Transient("busy", retry_after=0.3)

    charge(1)
    bounds = [(0.3, 0.5), (0.5, 1), (1, 2), (1, 2), (1, 2)]
    assert len(pauses) == len(bounds)
    for pause, (least, most) in zip(pauses, bounds, strict=True):
        assert least <= pause <= most


@pytest.mark.parametrize("options", [{"attempts": 0}, {"delay": -1}, {"delay": 3}], ids=str)
def test_invalid_attempts_and_delays_are_refused_at_the_decoration(
    opener: Opener, options: Any
) -> None:
    [name] = options
    with pytest.raises(ValueError, match=f"{name} must be"):
        guarded(opener, "payments", "charge", task=payload, **options)


def test_a_log_line_reports_the_new_task_without_secrets(
    opener: Opener, tasks: Tasks, caplog: pytest.LogCaptureFixture
) -> None:
    with (
        caplog.at_level(logging.INFO, "rdq_runner"),
        guard(opener, "payments", "charge", "4711", headers={"authorization": "4711"}),
    ):
        raise ValueError("card 4711")
    [record] = caplog.records
    assert record.msg == "failure handed over"
    assert not re.search("4711", str(vars(record)))


def test_asynchronous_functions_behave_the_same(database: str, tasks: Tasks) -> None:
    calls = []

    async def consume() -> None:
        async with AsyncConnectionPool(database, min_size=1, open=False) as pool:

            @guarded_async(
                pool.connection, "payments", "charge", task=payload, attempts=2, delay=0.01
            )
            async def charge(order: int) -> str:
                calls.append(order)
                if order:
                    refused()
                return "receipt"

            assert await charge(0) == "receipt"
            assert isinstance(await charge(1), Handed)
            async with guard_async(pool.connection, "mails", "send", "by pool") as state:
                refused()
            assert state.handed
        async with guard_async(
            lambda: psycopg.AsyncConnection.connect(database), "mails", "send", "by coroutine"
        ):
            refused()
        connection = await psycopg.AsyncConnection.connect(database)
        async with connection:
            async with guard_async(connection, "mails", "send", "by connection"):
                refused()
            assert len(tasks.all()) == 3

    asyncio.run(consume())
    assert calls == [0, 1, 1]
    assert [task.payload for task in tasks.all()] == [
        b"1",
        b"by pool",
        b"by coroutine",
        b"by connection",
    ]


def test_a_cancellation_ends_an_asynchronous_consumer(database: str, tasks: Tasks) -> None:
    async def consume() -> None:
        async with guard_async(
            lambda: psycopg.AsyncConnection.connect(database), "payments", "charge", "x"
        ):
            await asyncio.sleep(60)

    async def cancel() -> None:
        consumer = asyncio.create_task(consume())
        await asyncio.sleep(0)
        consumer.cancel()
        await consumer

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(cancel())
    assert tasks.all() == []


def test_a_function_of_the_wrong_kind_is_refused_at_the_decoration(opener: Opener) -> None:
    async def coroutine() -> None: ...

    with pytest.raises(TypeError, match="guarded_async"):
        guarded(opener, "p", "h", task=payload)(coroutine)
    with pytest.raises(TypeError, match="use guarded"):
        guarded_async(lambda: psycopg.AsyncConnection.connect(), "p", "h", task=payload)(
            refused  # type: ignore[arg-type]
        )


def test_a_failed_call_is_submitted_into_its_lane(
    database: str, opener: Opener, tasks: Tasks
) -> None:
    async def refused_async() -> None:
        refused()

    async def hand_over() -> None:
        async with await psycopg.AsyncConnection.connect(database) as own:
            async with guard_async(own, "mails", "send", "x", lane="acme"):
                refused()
            await guarded_async(own, "mails", "send", **options)(refused_async)()

    options: Any = {"task": lambda: {"payload": "x", "lane": "acme"}, "attempts": 1}
    with guard(opener, "mails", "send", "x", lane="acme"):
        refused()
    guarded(opener, "mails", "send", **options)(refused)()
    asyncio.run(hand_over())
    assert [task.lane for task in tasks.all()] == ["acme"] * 4


@pytest.mark.parametrize(
    ("first", "error_class"),
    [(TimeoutError(), "AMBIGUOUS"), (Ambiguous(), "AMBIGUOUS"), (Transient(), "TRANSIENT")],
    ids=repr,
)
def test_a_refusal_does_not_hide_that_an_earlier_call_may_have_had_its_effect(
    opener: Opener, tasks: Tasks, first: Exception, error_class: str
) -> None:
    errors = [first, ConnectionRefusedError()]

    @guarded(opener, "payments", "charge", task=lambda: {"payload": "x"}, attempts=2, delay=0)
    def charge() -> None:
        raise errors.pop(0)

    [attempt] = tasks.history(charge().task_id)
    assert attempt.error_class == error_class


@pytest.mark.parametrize(
    ("first", "error_class"),
    [
        (TimeoutError(), "AMBIGUOUS"),
        (Ambiguous(), "AMBIGUOUS"),
        (ConnectionRefusedError(), "TRANSIENT"),
        (ssl.SSLCertVerificationError(), "TRANSIENT"),
    ],
    ids=repr,
)
def test_a_rejected_certificate_is_transient_only_if_no_earlier_call_was_sent(
    opener: Opener, tasks: Tasks, first: Exception, error_class: str
) -> None:
    errors = [first, ssl.SSLCertVerificationError()]

    @guarded(opener, "payments", "charge", task=lambda: {"payload": "x"}, attempts=2, delay=0)
    def charge() -> None:
        raise errors.pop(0)

    [attempt] = tasks.history(charge().task_id)
    assert attempt.error_class == error_class


@pytest.mark.parametrize("names", [("q", "Charge"), ("my queue", "h"), ("q", "h\n"), ("q", None)])
def test_a_wrong_name_is_refused_at_once_without_a_connection(names: tuple[Any, Any]) -> None:
    def opener() -> None:
        pytest.fail("it has connected")

    with pytest.raises(ValueError, match="is not the name of a"), guard(opener, *names, "x"):
        pytest.fail("the block has run")
    for decorator in (guarded, guarded_async):
        with pytest.raises(ValueError, match="is not the name of a"):
            decorator(opener, *names, task=payload)


OPTIONS = {
    "task_id": [
        *("1700000-0", 17, "", "orders-3-42", "g" * 32, "-" + "0" * 32, "{" + "0" * 32),
        *(UUID(int=7), UUID(int=8).hex, f"{{{UUID(int=10)}}}".upper(), "-".join(["abcd"] * 8)),
    ],
    "max_attempts": [0, 1, 10_000, 10_001, "many"],
    "dedupe_key": ["", "\0", "\ud800", "é" * 32_768, "é" * 32_769],
    "lane": ["", "\0", "x" * 65_536, "x" * 65_537],
    "handler_version": ["", "é" * 240, "x" * 241],
    "content_type": ["", "é", "a/b\n", "x" * 240, "x" * 241],
    "headers": [
        *({"a": None}, {"rdq.a": ""}, {"a": "\0"}, {1: 2}),
        *({"a": "x" * 16_375}, {"a": "x" * 16_376}),
    ],
    "give_up_at": [datetime(2000, 1, 1, tzinfo=UTC), datetime(9000, 1, 1, tzinfo=UTC)],
}


def test_a_guard_refuses_before_the_call_just_what_the_database_would(
    db: Any, tasks: Tasks
) -> None:
    def ways(options: Any) -> list[Callable[[], object]]:
        def block() -> None:
            with guard(NOWHERE, "payments", "h", "x", **options):
                calls.append("block")

        def call() -> None:
            calls.append("call")

        return [
            block,
            guarded(NOWHERE, "payments", "h", task=lambda: {"payload": "x", **options})(call),
            Handlers().function("h", queue="payments", connection=NOWHERE)(call).using(**options),
        ]

    for name, values in OPTIONS.items():
        for place, value in enumerate(values):
            options: Any = {"delay": 1, name: value}
            calls: list[str] = []
            try:
                submit(db, "payments", "h", "x", error=TimeoutError(), **options)
            except psycopg.Error, UnicodeError:
                for way in ways(options):
                    with pytest.raises(ValueError, match=name):
                        way()
                assert calls == [], (name, place)
            else:
                for way in ways(options):
                    way()
                assert len(calls) == 3, (name, place)


@pytest.mark.parametrize(
    ("error", "count"),
    [(TimeoutError(), 1), (Ambiguous(), 1), (ConnectionRefusedError(), 1), (Transient(), 2)],
    ids=repr,
)
def test_without_a_number_of_attempts_only_a_transient_call_is_repeated(
    database: str, tasks: Tasks, error: Exception, count: int
) -> None:
    calls = []

    def charge(order: int) -> None:
        calls.append(order)
        raise error

    async def charge_async(order: int) -> None:
        charge(order)

    options: Any = {"task": payload, "delay": 0}
    guarded(database, "payments", "charge", **options)(charge)(1)
    asyncio.run(guarded_async(database, "payments", "charge", **options)(charge_async)(2))
    assert calls == [1] * count + [2] * count


@pytest.mark.parametrize(
    ("errors", "status"),
    [
        ([ConnectionRefusedError()], "DEAD"),
        ([ConnectionRefusedError(), Transient()], "DEAD"),
        ([Transient(), ConnectionRefusedError()], "DEAD"),
        ([Transient(), Transient()], "PENDING"),
    ],
    ids=repr,
)
def test_a_failure_to_connect_in_any_call_ends_a_task_that_runs_once(
    db: Any, tasks: Tasks, errors: list[Exception], status: str
) -> None:
    db.execute("""select rdq.alter_queue('payments', '{"ambiguous_attempts": 1}')""")
    left = iter(errors)

    @guarded(db, "payments", "charge", task=payload, attempts=len(errors), delay=0)
    def charge(order: int) -> None:
        raise next(left)

    assert tasks.one(charge(1).task_id).status == status
