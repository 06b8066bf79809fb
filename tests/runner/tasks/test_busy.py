"""A busy failure is one however it reaches rdq. tests/sdks/test_busy_python.py has real clients."""

from contextlib import suppress
from urllib.error import HTTPError

import pytest

from rdq_runner import Handlers, Snooze, Transient, guard, guarded, submit
from rdq_runner.tasks.outcomes import describe

BUSY = "select detail @> '{\"rdq_busy\": true}' is true from rdq.attempt order by attempt_no"


def answer(status):
    return HTTPError("http://bank.example", status, "no", {}, None)


def raised(error, cause=None, context=None):
    error.__cause__, error.__context__ = cause, context
    return error


def group(*members):
    return ExceptionGroup("", members)


def overloaded(*_):
    raise answer(529)


def marks(rdq):
    return [is_busy for (is_busy,) in rdq.connection.execute(BUSY)]


@pytest.mark.parametrize(
    ("error", "is_busy"),
    [
        (answer(429), True),
        (raised(RuntimeError(), raised(ValueError(), answer(429))), True),
        (raised(RuntimeError(), group(answer(429), group(answer(503)))), True),
        (group(answer(429), Snooze(1)), True),
        (group(*[answer(429) for _ in range(200)]), True),
        (raised(TimeoutError(), context=answer(429)), False),
        (raised(answer(500), answer(429)), False),
        (raised(RuntimeError(), raised(Transient(), answer(429))), False),
        (raised(RuntimeError(), raised(ConnectionResetError(), answer(429))), False),
        (raised(group(ValueError()), answer(429)), False),
        (group(*[answer(429) for _ in range(200)], ValueError()), False),
    ],
)
def test_the_error_or_its_cause_must_be_busy_and_in_a_group_every_member(rdq, error, is_busy):
    submit(rdq.connection, "q", "h", "x", error=error)
    assert marks(rdq) == [is_busy]


def test_an_ordinary_error_reports_nothing_and_a_circle_ends():
    assert "raised" not in describe(raised(ValueError(), KeyError())).document()
    member = ValueError()
    member.__cause__ = circle = group(member, answer(429))
    assert describe(circle).raised is None
    first = ValueError()
    assert describe(raised(first, raised(KeyError(), first))).raised is None


@pytest.mark.parametrize("options", [{}, {"isolation": "process"}, {"transactional": True}])
def test_a_handler_is_busy_wherever_it_runs(rdq, options):
    handlers = Handlers()
    handlers.handler("h", **options)(overloaded)
    rdq.submit("q", "h", "x")
    assert rdq.run_one(handlers).error_class == "AMBIGUOUS"
    assert marks(rdq) == [True]


@pytest.mark.parametrize("http_errors", [False, True])
def test_a_guard_and_a_plain_function_store_a_busy_failure(rdq, http_errors):
    @Handlers().function("f", queue="q", connection=rdq.connection, http_errors=http_errors)
    def charge() -> None:
        overloaded()

    charge()
    with suppress(HTTPError), guard(rdq.connection, "q", "h", "x", http_errors=http_errors):
        overloaded()
    assert marks(rdq) == [True, True]


@pytest.mark.parametrize(
    ("first", "is_busy"),
    [(answer(503), True), (Transient(), True), (TimeoutError(), False), (answer(500), False)],
)
def test_a_guarded_call_is_not_busy_if_an_earlier_one_is_in_doubt(rdq, first, is_busy):
    errors = iter([first, answer(429)])

    @guarded(rdq.connection, "q", "h", task=lambda: {"payload": "x"}, attempts=2, delay=0)
    def charge():
        raise next(errors)

    charge()
    assert marks(rdq) == [is_busy]
