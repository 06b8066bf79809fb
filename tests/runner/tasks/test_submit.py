"""A handler submits its own tasks, and gets the payload that it declares."""

import asyncio
import inspect
import pickle
import sys
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import psycopg
import pytest
from pydantic import BaseModel, SecretStr

from rdq_runner import Handlers, MalformedPayload, Permanent, guarded, submit, submit_many
from rdq_runner.testing import make_task
from tests.runner.tasks import shop
from tests.runner.tasks.shop import Line, Mail, Order, charge, handlers

# The second half past two of that night.
AT = datetime(2025, 10, 26, 2, 30, 0, 123456, ZoneInfo("Europe/Berlin"), fold=1)
ORDER = Order(UUID(int=7), AT, [Line(Decimal("12345678901234567890.10"))])
SHOWN = (
    "UUID('00000000-0000-0000-0000-000000000007') 2025-10-26T02:30:00.123456+01:00"
    " Decimal('12345678901234567890.10')"
)


def test_every_kind_of_handler_gets_exactly_what_was_submitted(rdq):
    for handler in (charge, shop.awaited, shop.isolated, shop.booked, shop.entered):
        task_id = handler.submit(rdq.connection, ORDER)
        attempt = rdq.run_one(handlers)
        assert (attempt.task_id, attempt.handler) == (task_id, handler.__name__)
        assert attempt.message == SHOWN
    shop.mail.submit(rdq.connection, Mail(To="a@example.com"))
    assert rdq.run_one(handlers).message == "Mail(to='a@example.com', copies=1)"


def test_a_submit_belongs_to_the_transaction_and_takes_the_options(rdq, database):
    rdq.create_queue("urgent")

    async def produce():
        async with await psycopg.AsyncConnection.connect(database) as connection:
            await charge.submit_async(connection, ORDER)
            await connection.rollback()
            return await charge.submit_async(connection, ORDER, queue="urgent", lane=7)

    task_id = asyncio.run(produce())
    [task] = rdq.submitted()
    assert (task.id, task.queue, task.lane) == (task_id, "urgent", "7")
    assert (task.handler_version, task.content_type) == ("v2", "application/json")


def test_a_task_waits_for_its_delay(rdq):
    shop.plain.submit(rdq.connection, b"", delay=timedelta(minutes=5))
    submit_many(rdq.connection, "q", [{"handler": "plain", "payload": b"", "delay": 300}])
    rdq.advance(200)
    assert rdq.drain(handlers) == []
    rdq.advance(101)
    assert [attempt.status for attempt in rdq.drain(handlers)] == ["SUCCEEDED"] * 2


def test_the_handler_is_still_the_function_that_was_written():
    assert pickle.loads(pickle.dumps(charge)) is charge
    assert inspect.isfunction(charge)
    assert inspect.iscoroutinefunction(shop.awaited)
    assert (charge.__doc__, [*inspect.signature(charge).parameters]) == (
        "Charge a card.",
        ["task", "order"],
    )
    with pytest.raises(Permanent, match="2025-10-26"):
        charge(make_task(b""), ORDER)


@pytest.mark.parametrize("method", ["submit", "submit_async"])
def test_a_handler_without_a_queue_says_how_to_submit(method):
    def work(task): ...

    assert Handlers().handler("work")(work) is work
    with pytest.raises(AttributeError, match=r"has no queue: register it with .*queue="):
        getattr(work, method)(None, b"")


def test_a_handler_without_a_queue_can_be_registered_again_with_one(rdq):
    def work(task): ...

    own = Handlers()
    assert own.handler("new", queue="q")(own.handler("old")(work)) is work
    own.handler("older")(work).submit(rdq.connection, b"")
    assert [task.handler for task in rdq.submitted()] == ["new"]


def test_a_method_and_a_function_with_two_names_submit_under_the_right_name(rdq):
    class Service:
        def work(self, task):
            return "worked"

    def twice(task): ...

    own = Handlers()
    made = [
        own.handler(name, queue="q")(function)
        for name, function in {"method": Service().work, "old": twice, "new": twice}.items()
    ]
    for handler in made:
        handler.submit(rdq.connection, b"")
    assert [task.handler for task in rdq.submitted()] == ["method", "old", "new"]
    assert made[0](make_task(b"")) == "worked"


def test_a_payload_that_does_not_fit_is_a_dead_letter_at_once(rdq):
    rdq.submit("q", "isolated", {"id": "hunter2", "lines": []})
    attempt = rdq.run_one(handlers)
    assert (attempt.status, attempt.error_class) == ("DEAD", "PERMANENT")
    assert attempt.error_type == "rdq_runner.MalformedPayload"
    assert attempt.message == (
        "the payload does not fit Order: id: not valid (uuid_parsing); at: Field required"
    )
    assert "hunter2" not in attempt.stack


@pytest.mark.parametrize(
    ("handler", "payload", "problem"),
    [
        ("charge", b"hunter2", "the whole: not valid (json_invalid)"),
        ("charge", b"[" * 100_000, "the whole: not valid (json_invalid)"),
        ("charge", ["hunter2"], "the whole: Input should be an object"),
        ("charge", replace(ORDER, lines=[Line("hunter2")]), "lines.0.price: Input should be a"),
        ("charge", replace(ORDER, credits={"hunter2": "x"}), "credits.*: Input should be a"),
        ("charge", replace(ORDER, lines=[{}] * 50), "4.price: Field required; and 45 more"),
        ("mail", {"To": "hunter2"}, "To: not valid (value_error)"),
        ("mail", {"To": "a@b", "hunter2": 1}, "*: Extra inputs are not permitted"),
        ("mail", {"To": "a@b", "copies": -1}, "copies: Input should be greater than 0"),
    ],
    ids=range(9),
)
def test_the_message_names_the_field_and_quotes_nothing(handler, payload, problem):
    with pytest.raises(MalformedPayload) as raised:
        handlers[handler](make_task(payload))
    assert problem in str(raised.value)
    assert "hunter2" not in str(raised.value)
    assert raised.value.__context__ is None


def test_a_payload_that_would_not_arrive_as_it_is_is_refused():
    class Login(BaseModel):
        password: SecretStr

    @dataclass
    class Loose:
        anything: Any

    @dataclass
    class Priced:
        price: Decimal

    def submitting(payload):
        register = Handlers().handler("h", queue="q", payload=type(payload))
        register(lambda task, payload: None).submit(None, payload)

    with pytest.raises(TypeError, match="payload is of type dict; give Order"):
        charge.submit(None, {"id": 1})
    with pytest.raises(ValueError, match="does not fit Order: at: Input should be"):
        charge.submit(None, replace(ORDER, at=None))
    with pytest.raises(ValueError, match="password of Login would not reach the handler"):
        submitting(Login(password="hunter2"))
    with pytest.raises(ValueError, match="anything of Loose would not reach the handler"):
        submitting(Loose(Decimal(1)))
    with pytest.raises(ValueError, match="the float would arrive as Decimal; give a value of"):
        submitting(Priced(19.9))


def test_any_payload_takes_times_decimals_ids_dataclasses_and_models():
    payload = {"on": date(2026, 1, 31), "order": ORDER, "mail": Mail(To="a@b")}
    assert make_task(payload).json() == {
        "on": "2026-01-31",
        "order": {
            "id": "00000000-0000-0000-0000-000000000007",
            "at": "2025-10-26T02:30:00.123456+01:00",
            "lines": [{"price": "12345678901234567890.10"}],
            "credits": {},
        },
        "mail": {"To": "a@b", "copies": 1},
    }
    with pytest.raises(Permanent) as raised:
        handlers["charge"](make_task(ORDER))
    assert str(raised.value) == SHOWN
    with pytest.raises(ValueError, match="NaN"):
        make_task([Decimal("NaN")])


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"dealy": 5}, "a task has no option 'dealy'; did you mean 'delay'?"),
        ({"countdown": 5}, "a task has no option 'countdown'; there are headers, run_at, delay, "),
        ({"delay": "5m"}, "delay is of type str; give a timedelta or seconds"),
        ({"delay": float("nan")}, "delay is nan; give at most 36500 days"),
        ({"delay": 5, "run_at": datetime.now(UTC)}, "give either delay or run_at, not both"),
        ({"run_at": timedelta(1)}, "run_at is of type timedelta; give a datetime"),
        ({"headers": "a=b"}, "headers is of type str; give a dict"),
        ({"error": "failed"}, "error is of type str; give an exception or a dict"),
    ],
)
def test_a_wrong_argument_is_named(options, message):
    for attempt in (
        lambda: charge.submit(None, ORDER, **options),
        lambda: submit(None, "q", "h", b"", **options),
        lambda: submit_many(None, "q", [{"handler": "h", "payload": b"", **options}]),
    ):
        with pytest.raises((TypeError, ValueError)) as raised:
            attempt()
        assert message in str(raised.value)


def test_a_missing_key_of_a_task_is_named():
    with pytest.raises(TypeError, match=r"tasks\[0\]: the task lacks the key 'payload'"):
        submit_many(None, "q", [{"handler": "h"}])
    with pytest.raises(TypeError, match="the task lacks the key 'payload'"):
        guarded(lambda: None, "q", "h", task=dict)(print)()


def test_a_mistake_in_a_registration_is_named(monkeypatch):
    class Opaque: ...

    def register(**options):
        Handlers().handler("h", **options)(lambda task, payload: None)

    with pytest.raises(TypeError, match="cannot be called with one task and a payload and a conn"):
        register(payload=Order, transactional=True)
    with pytest.raises(TypeError, match="Opaque cannot be the type of a payload"):
        register(payload=Opaque)
    with pytest.raises(ValueError, match="'Mails' is not the name of a queue"):
        register(queue="Mails")
    with pytest.raises(TypeError, match="a handler needs a name"):
        Handlers().handler(print)
    monkeypatch.setitem(sys.modules, "pydantic", None)
    with pytest.raises(ImportError, match=r"pip install .+\[pydantic\]"):
        register(payload=Line)
