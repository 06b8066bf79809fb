"""A plain function is its own handler and guard."""

import asyncio
import inspect
import math
import os
import subprocess
import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial, wraps
from types import SimpleNamespace
from typing import Annotated, Any, ClassVar, NamedTuple, NewType, TypeAliasType
from urllib.error import HTTPError
from uuid import UUID

import psycopg
import pytest
from pydantic import (
    BaseModel,
    Field,
    ImportString,
    PlainSerializer,
    SecretStr,
    create_model,
    field_serializer,
)
from typing_extensions import TypedDict

from rdq_runner import Handed, Handlers, Transient
from tests.support.documents import blocks


def no_connection():
    raise ConnectionError("a connection was opened")


def declared(function, connection=no_connection, **options):
    handlers = Handlers()
    return handlers, handlers.function("f", queue="q", connection=connection, **options)(function)


def fails(order: int, note: str = ""):
    raise Transient("down")


async def fails_async(order: int, note: str = ""):
    raise Transient("down")


def work_off(rdq, handlers, rounds):
    for _ in range(rounds):
        rdq.advance(400)
        rdq.connection.execute("select rdq.tick()")
        rdq.drain(handlers)


def test_the_function_of_the_guide_outlasts_an_outage_and_is_mended_by_a_patch(rdq):
    def charge(*arguments, key):
        if bank.is_down or arguments[2] != "EUR":
            raise HTTPError("http://bank.test", 503 if bank.is_down else 422, "no", {}, None)
        bank.paid.append(arguments)

    bank = SimpleNamespace(charge=charge, is_down=True, paid=[])
    rdq.create_queue("payments", recover=True, max_attempts=1)
    handlers = Handlers()
    names = {"handlers": handlers, "dsn": rdq.dsn, "bank": bank, "connection": rdq.connection}
    exec("".join(blocks("docs/guides/handlers.md", "python", "Plain functions")), names)
    work_off(rdq, handlers, 2)
    assert [rdq.status(task.id) for task in rdq.submitted()] == ["DEAD"] * 3
    bank.is_down = False
    work_off(rdq, handlers, 5)
    assert sorted(bank.paid) == [(order, Decimal("9.90"), "EUR") for order in (42, 43, 44)]
    refused = names["charge"](45, Decimal("0.10"), "euro")
    assert rdq.status(refused.task_id) == "DEAD"
    redrive = 'dlq redrive --queue payments --where currency=euro --patch {"currency":"EUR"} --yes'
    command = [sys.executable, "-m", "rdq_runner", *redrive.split(), "--dsn", rdq.dsn]
    subprocess.run(command, check=True)
    work_off(rdq, handlers, 1)
    assert bank.paid[3:] == [(45, Decimal("0.10"), "EUR")]


def test_a_successful_call_opens_no_connection():
    def double(number: int) -> "OnlyForTypeCheckers":  # noqa: F821
        return 2 * number

    async def halve(number: "int"):
        return number // 2

    (_, plain), (_, coroutine) = declared(double), declared(halve)
    assert (plain(2), asyncio.run(coroutine(number=2))) == (4, 1)
    assert inspect.iscoroutinefunction(coroutine)
    assert inspect.signature(plain) == inspect.signature(double)


def test_a_failure_that_cannot_be_stored_is_raised():
    with pytest.raises(ConnectionError) as raised:
        declared(fails)[1](1)
    assert isinstance(raised.value.__context__, Transient)


@pytest.mark.parametrize("is_async", [False, True])
def test_a_call_that_always_fails_ends_as_one_dead_letter_with_one_cause(rdq, is_async):
    rdq.create_queue("q", max_attempts=2)
    opens = partial((psycopg.AsyncConnection if is_async else psycopg).connect, rdq.dsn)
    handlers, function = declared(fails_async if is_async else fails, opens)
    handed = asyncio.run(function(1)) if is_async else function(1)
    assert (type(handed), type(handed.error)) == (Handed, Transient)
    causes = "select fingerprints from rdq.causes()"
    [first] = rdq.connection.execute(causes)
    work_off(rdq, handlers, 3)
    assert [(t.id, rdq.status(t.id)) for t in rdq.submitted()] == [(handed.task_id, "DEAD")]
    assert rdq.connection.execute(causes).fetchall() == [first]


@pytest.mark.parametrize("is_async", [False, True])
def test_of_a_recursion_only_the_outermost_call_is_stored(rdq, is_async):
    def count(n: int):
        return 1 + function(n - 1) if n else fails(n)

    async def count_async(n: int):
        await asyncio.sleep(0)
        return 1 + await function(n - 1) if n else fails(n)

    rdq.create_queue("q", max_attempts=2)
    opens = partial((psycopg.AsyncConnection if is_async else psycopg).connect, rdq.dsn)
    handlers, function = declared(count_async if is_async else count, opens)
    handed = asyncio.run(function(2)) if is_async else function(2)
    work_off(rdq, handlers, 3)
    assert [(t.json(), rdq.status(t.id)) for t in rdq.submitted()] == [({"n": 2}, "DEAD")]
    assert isinstance(handed.error, Transient)


def test_only_a_decorator_below_it_runs_for_the_retry(rdq):
    def noting(name, function):
        return wraps(function)(lambda *args: ran.append(name) or function(*args))

    ran = []
    handlers, function = declared(noting("below", fails), rdq.connection)
    noting("above", function)(1)
    work_off(rdq, handlers, 1)
    assert ran[:3] == ["above", "below", "below"]


def test_floats_that_json_lacks_come_back(rdq):
    def measure(value: float | None, limit: float = math.inf):
        raise Transient(repr((value, limit)))

    handlers, measure = declared(measure)
    measure.submit(rdq.connection, math.nan)
    assert rdq.submitted()[0].json() == {"value": "NaN", "limit": "Infinity"}
    assert rdq.run_one(handlers).message == "(nan, inf)"


@dataclass
class Line:
    price: Decimal


def test_arguments_are_json_by_name_and_come_back_equal(rdq):
    calls = []

    def book(
        day: date,
        /,
        lines: list[Line],
        *ids: UUID,
        connection: bytes,
        _limit: float = 0.1,
        model_config: Any = None,
        **times: datetime,
    ):
        calls.append((day, [*lines], ids, connection, _limit, model_config, times))
        lines.clear()
        assert len(calls) > 1

    handlers, book = declared(book, rdq.connection)
    keywords = {"connection": b"\xff", "self": datetime(2030, 1, 2, tzinfo=UTC)}
    for call in (book, partial(book.submit, rdq.connection)):
        call(date(2030, 1, 1), [Line(Decimal("9.90"))], UUID(int=1), **keywords)
    work_off(rdq, handlers, 1)
    assert calls == [calls[0]] * 3
    task, _ = rdq.submitted()
    assert task.content_type == "application/json"
    assert task.json() == {
        "day": "2030-01-01",
        "lines": [{"price": "9.90"}],
        "ids": [str(UUID(int=1))],
        "connection": "_w==",
        "_limit": 0.1,
        "model_config": None,
        "times": {"self": "2030-01-02T00:00:00Z"},
    }


def test_a_submit_is_in_the_callers_transaction_and_options_are_those_of_a_copy(rdq):
    handlers, function = declared(fails, rdq.connection, version="2")
    with rdq.connection.transaction(force_rollback=True):
        function.submit(rdq.connection, 1)
    later = function.using(lane="globex").using(dedupe_key=7, delay=600)
    assert later.submit(rdq.connection, 2) == later(2).task_id
    asyncio.run(function.submit_async(partial(psycopg.AsyncConnection.connect, rdq.dsn), 3))
    tasks = rdq.submitted()
    assert [(t.lane, t.handler_version) for t in tasks] == [("globex", "2"), (None, "2")]
    assert rdq.run_one(handlers).task_id == tasks[1].id
    with pytest.raises(TypeError, match="did you mean 'lane'"):
        function.using(lanes="x")


def test_the_classes_of_errors_count_for_the_first_call(rdq):
    _, function = declared(lambda: 1 / 0, rdq.connection, errors={ArithmeticError: "PERMANENT"})
    assert rdq.status(function().task_id) == "DEAD"


@pytest.mark.parametrize(
    "parameter",
    [
        "card",
        "*card",
        "card: Handlers",
        "card: 'Missing'",
        "card: Callable[[], int] | None = None",
        "card: Iterable[int]",
        "card: list[SecretStr]",
        "card: type[int]",
        "card: int = None",
        "card: Any = object()",
        "card: Annotated[int, Field(alias='c')]",
    ],
)
def test_a_signature_that_cannot_be_stored_is_refused_when_it_is_declared(parameter):
    names = {
        k.__name__: k for k in (Annotated, Any, Callable, Field, Handlers, Iterable, SecretStr)
    }
    exec(f"def f(order: int, {parameter}): ...", names)
    with pytest.raises(TypeError, match="function 'f' cannot store 'card': "):
        declared(names["f"])


@pytest.mark.parametrize(("inner", "name"), [(SecretStr, "a secret"), (Callable, "Callable")])
@pytest.mark.parametrize(
    "around",
    [
        lambda kind: make_dataclass("Card", [("it", kind)]),
        lambda kind: create_model("Card", it=(kind, ...)),
        lambda kind: TypedDict("Card", {"it": kind}),
        lambda kind: NamedTuple("Card", [("it", kind)]),
        lambda kind: TypeAliasType("Card", kind),
        lambda kind: NewType("Card", kind),
    ],
)
def test_what_cannot_be_stored_is_found_at_any_depth(around, inner, name):
    def pay(card: around(list[around(inner)])): ...

    with pytest.raises(TypeError, match=f"cannot store 'card': {name} does not come"):
        declared(pay)


@dataclass
class Login:
    token: SecretStr

    @field_serializer("token")
    def revealed(self, token):
        return token.get_secret_value()


class Card(BaseModel):
    pin: Annotated[SecretStr, PlainSerializer(lambda pin: pin.get_secret_value())]
    on_use: Callable[[], int] = Field(int, exclude=True)
    check: ImportString[Callable]
    puk: SecretStr | None
    hooks: list[Callable] = []


@dataclass
class Wallet:
    card: Card
    login: Login
    parent: "Wallet | None" = None
    clock: ClassVar[Callable[[], int]] = int


def test_a_class_that_writes_or_omits_such_a_field_itself_is_stored(rdq):
    seen, given = (
        [],
        Wallet(Card(pin="1234", check="json.dumps", puk=None), Login(SecretStr("abc"))),
    )

    def pay(wallet: Wallet):
        seen.append(wallet)

    handlers, function = declared(pay)
    function.submit(rdq.connection, given)
    rdq.run_one(handlers)
    assert seen == [given]


def test_what_could_not_be_guarded_is_refused(db):
    with pytest.raises(TypeError, match="no object to call a method on"):
        declared(lambda self: None)
    with pytest.raises(TypeError, match="generator"):
        declared(lambda: (yield))
    with pytest.raises(TypeError, match="returned a coroutine"):
        declared(lambda: fails_async(1))[1]()
    with pytest.raises(TypeError, match="needs an asynchronous connection"):
        declared(fails_async, db)
    with pytest.raises(TypeError, match="no option 'transactional'"):
        declared(fails, transactional=True)
    with pytest.raises(ValueError, match="order of f would not reach the handler"):
        declared(fails)[1]("42")


def test_a_task_whose_arguments_no_longer_fit_dies_with_their_names(rdq):
    handlers, _ = declared(fails)
    for payload, words in [
        ({"order": "secret"}, "order: Input should be a valid integer"),
        ({"id": "secret"}, "id: no such argument; order: missing"),
        ({"order": 1, "secret@example.org": 1}, "*: no such argument"),
        (["secret"], "not a JSON object"),
    ]:
        rdq.submit("q", "f", payload)
        attempt = rdq.run_one(handlers)
        assert (attempt.status, attempt.error_type) == ("DEAD", "rdq_runner.MalformedPayload")
        assert words in attempt.message
        assert "secret" not in attempt.stack
    rdq.submit("q", "f", {"order": 1})  # from before `note` was added
    assert rdq.run_one(handlers).message == "down"


isolated = Handlers()


@isolated.function("f", queue="q", connection=no_connection, isolation="process")
def elsewhere(parent: int):
    raise ValueError(os.getpid() != parent, lambda: "cannot be pickled")


def test_a_function_runs_in_a_child_whose_exception_reaches_a_hook_as_text(rdq):
    reports = []
    isolated.after(lambda _, report: reports.append(report))
    elsewhere.submit(rdq.connection, os.getpid())
    rdq.run_one(isolated)
    assert [(r.error, r.error_type, r.message[:5]) for r in reports] == [
        (None, "ValueError", "(True")
    ]


def test_only_the_decorator_needs_pydantic():
    program = (
        "import sys; sys.modules['pydantic'] = None; from rdq_runner import Handlers, Runner;"
        " Handlers().function('f', queue='q', connection=print)(lambda: 1)"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert "ImportError: function 'f' needs an extra" in done.stderr
