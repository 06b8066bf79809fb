"""What is read from an exception. tests/sdks/test_outage_errors.py has the real clients."""

import sqlite3
import ssl
import threading
import urllib.request
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from rdq_runner import Handlers, Runner, Task, Transient, submit
from rdq_runner.tasks.outcomes import describe
from tests.support.documents import blocks
from tests.support.waiting import wait_until

UNAVAILABLE = {"status": 503, "headers": {"retry-after": "60"}}


class Unavailable(Exception):
    def __init__(self):
        self.status_code = 503
        self.headers = {"Retry-After": 60, "Set-Cookie": "secret"}


def raised(error, cause=None, context=None):
    error.__cause__, error.__context__ = cause, context
    return error


@pytest.mark.parametrize(
    "error",
    [
        Unavailable(),
        raised(RuntimeError(), cause=Unavailable()),
        raised(RuntimeError(), context=Unavailable()),
        ExceptionGroup("", [Unavailable(), Unavailable()]),
    ],
)
def test_a_status_is_found_however_it_is_wrapped_and_no_secret_goes_with_it(error):
    assert describe(error).hints == [UNAVAILABLE]


def test_an_exception_with_a_class_from_the_handler_keeps_its_hint():
    failure = describe(Unavailable(), {Unavailable: "TRANSIENT"})
    assert (failure.error_class, failure.hints) == ("TRANSIENT", [UNAVAILABLE])


def test_nothing_is_read_behind_an_error_of_rdq():
    assert describe(raised(Transient(retry_after=1), cause=Unavailable())).hints is None


def test_a_property_that_raises_and_a_circle_of_causes_cost_no_hint():
    class Broken(Exception):
        code = "the card of Ann"
        status = property(lambda _: 1 / 0)

    error, inner = Broken(), Unavailable()
    error.__cause__, inner.__cause__ = inner, error
    failure = describe(error)
    assert failure.hints == [UNAVAILABLE]


def test_sqlite_has_a_name_for_its_error():
    with closing(sqlite3.connect(":memory:")) as db, pytest.raises(sqlite3.Error) as caught:
        db.executescript("pragma query_only = on; create table orders (id)")
    assert describe(caught.value).hints == [{"codes": ["SQLITE_READONLY"]}]


@pytest.mark.parametrize(
    ("earlier", "errors", "rules", "error_class"),
    [
        (None, {}, [], "TRANSIENT"),
        (None, {OSError: "AMBIGUOUS"}, [], "AMBIGUOUS"),
        (None, {}, [{"match": "ssl.*", "class": "PERMANENT"}], "PERMANENT"),
        (TimeoutError(), {}, [], "AMBIGUOUS"),
    ],
)
def test_a_rejected_certificate_is_transient_after_the_rules_and_if_nothing_came_before(
    db, queue, earlier, errors, rules, error_class
):
    queue.alter(error_rules=rules)
    failure = describe(raised(ssl.SSLCertVerificationError(), context=earlier), errors)
    submit(db, "q", "h", "x", error=failure.document())
    assert db.execute("select error_class from rdq.attempt").fetchall() == [(error_class,)]


class Maintenance(BaseHTTPRequestHandler):
    def do_PUT(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response_only(302)
        self.send_header("Location", "/maintenance")
        self.end_headers()

    def do_GET(self):
        self.send_response_only(200)
        self.end_headers()


def test_the_guides_calls_do_not_take_a_maintenance_page_for_a_success(database, db, queue):
    handlers = Handlers()
    with HTTPServer(("127.0.0.1", 0), Maintenance) as server:
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}"
        [shown] = blocks("docs/guides/handlers.md", "python", "Turn redirects off")
        exec(shown, {"handlers": handlers, "Task": Task, "partner_url": url})

        @handlers.handler("put", http_errors=True)
        def put(task):
            urllib.request.urlopen(urllib.request.Request(url, task.payload, method="PUT"))

        queue.submit("send")
        queue.submit("put")
        with Runner(database, queues=["q"], handlers=handlers):
            wait_until(lambda: db.execute("select from rdq.attempt").rowcount == 2)
        server.shutdown()
    attempts = db.execute("select error_class, detail -> 'status' from rdq.attempt").fetchall()
    assert attempts == [("PERMANENT", 302)] * 2
