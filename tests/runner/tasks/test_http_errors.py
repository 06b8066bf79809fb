"""With ``http_errors``, the exceptions of real HTTP clients are classed as callbacks are."""

import asyncio
import gzip
import socket
import subprocess
import sys
import threading
import urllib.request
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl
from uuid import uuid4

import aiohttp
import httpx
import httpx2
import pytest
import requests
from psycopg.rows import namedtuple_row

from rdq_admin.operations.wording.answers import error_title
from rdq_runner import Handlers, Permanent, guard, guarded
from rdq_runner.text.storable import CUT
from tests.support.waiting import LONGEST_SECONDS


class Partner(BaseHTTPRequestHandler):
    """Answers with the status in the path, and the headers in the query."""

    def do_GET(self):
        status, _, query = self.path[1:].partition("?")
        if status == "garbled":
            self.wfile.write(b"this is not HTTP\r\n\r\n")
            return
        self.send_response_only(int(status))
        for name, value in [*parse_qsl(query), ("Content-Length", "0")]:
            self.send_header(name, value)
        self.end_headers()


@pytest.fixture(scope="module")
def partner():
    with HTTPServer(("127.0.0.1", 0), Partner) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(autouse=True)
def _no_proxy(monkeypatch):
    monkeypatch.setenv("no_proxy", "*")


def with_requests(url):
    requests.get(url).raise_for_status()


def with_httpx(url):
    # Loading certificates takes long.
    httpx.get(url, verify=False, timeout=LONGEST_SECONDS).raise_for_status()


def with_httpx2(url):
    httpx2.get(url, verify=False, timeout=LONGEST_SECONDS).raise_for_status()


def with_aiohttp(url):
    async def get():
        async with aiohttp.ClientSession() as session, session.get(url) as response:
            response.raise_for_status()

    asyncio.run(get())


def with_urllib(url):
    try:
        urllib.request.urlopen(url)
    except urllib.error.HTTPError as error:
        error.close()
        raise


CLIENTS = [with_requests, with_httpx, with_httpx2, with_aiohttp, with_urllib]


@pytest.fixture
def failure(rdq):
    """Let a task in a lane of its own fail, and return what the database has made of that."""

    def fail(get, url, **options):
        handlers, name = Handlers(), uuid4().hex
        handler = handlers.handler(name, queue="q", **options)(lambda task: get(url))
        task = handler.submit(rdq.connection, "", lane=name)
        rdq.drain(handlers)
        found = recorded(rdq.connection, task)
        # Or its retry might fall due while the next handler is drained.
        rdq.connection.execute("select rdq.cancel(task_id) from rdq.due where task_id = %s", [task])
        return found

    return fail


def recorded(connection, task):
    first = """
        select h.*, t.status, exists (
            select from rdq.gate g where g.lane = t.lane and g.open_until > now()
          ) as holds_lane,
          coalesce(t.next_attempt_at - h.finished_at >= '2 hours', false) as waits
        from rdq.tasks t, rdq.history(t.task_id) h where t.task_id = %s and h.attempt_no = 1"""
    return connection.cursor(row_factory=namedtuple_row).execute(first, [task]).fetchone()


@contextmanager
def wrapped_in(kind):
    try:
        yield
    except Exception as error:
        raise kind("the partner refused") from error


@pytest.mark.parametrize("get", CLIENTS)
def test_the_status_decides_and_the_cause_stays_the_same(partner, failure, get):
    for status, expected in {422: "PERMANENT", 408: "TRANSIENT", 502: "AMBIGUOUS"}.items():
        before = failure(get, f"{partner}/{status}")
        after = failure(get, f"{partner}/{status}", http_errors=True)
        assert (before.error_class, after.error_class) == ("AMBIGUOUS", expected)
        assert (after.message, after.stack) == (before.message, before.stack)
        assert after.detail["status"] == status
        assert error_title(after.error_type, after.message) == f"{before.error_type} {status}"


@pytest.mark.parametrize("get", CLIENTS)
def test_a_request_to_wait_is_obeyed_and_a_throttle_holds_the_lane(partner, failure, get):
    dates = "Date=Sun,+06+Nov+1994+08:49:37+GMT&Retry-After=Sun,+06+Nov+1994+10:49:37+GMT"
    for path, expected in {
        "429?Retry-After=1&Retry-After=7200.0&Retry-After=2": ("TRANSIENT", True, True),
        f"503?{dates}": ("TRANSIENT", True, True),
        "403?X-RateLimit-Remaining=0&X-RateLimit-Reset=7200": ("TRANSIENT", False, True),
        f"423?{dates}": ("TRANSIENT", True, False),
        "409?Retry-After=0": ("TRANSIENT", False, False),
        "403?X-RateLimit-Remaining=9&X-RateLimit-Reset=7200": ("PERMANENT", False, False),
        "500?retry-after-ms=7200000": ("AMBIGUOUS", True, False),
        "429?Retry-After=soon": ("TRANSIENT", False, False),
    }.items():
        found = failure(get, f"{partner}/{path}", http_errors=True)
        assert (found.error_class, found.waits, found.holds_lane) == expected
    # Without http_errors the status is only a hint, which delays its own task.
    found = failure(get, f"{partner}/429?Retry-After=7200")
    assert (found.error_class, found.waits, found.holds_lane) == ("AMBIGUOUS", True, False)


def test_a_guard_hands_over_an_answer_at_once(partner, rdq):
    db, paths = rdq.connection, ["garbled", "403?Retry-After=7200", "200"]
    db.execute("select rdq.create_queue('guarded')")

    @guarded(db, "guarded", "h", task=lambda: {"payload": ""}, attempts=3, http_errors=True)
    def call():
        with_httpx(f"{partner}/{paths.pop(0)}")

    found = recorded(db, call().task_id)
    assert (found.error_class, found.waits, paths) == ("AMBIGUOUS", True, ["200"])
    for http_errors, status in {True: "DEAD", False: "PENDING"}.items():
        with guard(db, "guarded", "h", "", http_errors=http_errors) as state:
            with_httpx(f"{partner}/410")
        assert recorded(db, state.handed.task_id).status == status


@contextmanager
def answering(body, *fields):
    """Serve one 422 in a single write, and keep the connection open."""
    fields = fields or (f"Content-Length: {len(body)}",)
    head = "\r\n".join(["HTTP/1.1 422 Unprocessable", "Set-Cookie: secret", *fields, "", ""])
    done = threading.Event()

    def serve():
        with server.accept()[0] as client:
            client.recv(65536)
            client.sendall(head.encode() + body)
            done.wait()

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=serve, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.getsockname()[1]}"
        finally:
            done.set()


@pytest.fixture
def detail(failure):
    def kept(get, body, *fields):
        with answering(body, *fields) as url:
            found = failure(get, url, http_errors=True)
        assert found.error_class == "PERMANENT"
        return found.detail

    return kept


# urllib leaves it to the collector to close a response that has not ended.
unclosed = pytest.mark.filterwarnings("ignore::ResourceWarning")


@unclosed
@pytest.mark.parametrize("get", [*CLIENTS[:3], urllib.request.urlopen])
def test_the_beginning_of_the_answer_is_kept(detail, get):
    assert detail(get, b"no such zip") == {"status": 422, "headers": {}, "body": "no such zip"}
    chunks = b"2\r\nno\r\n4\r\n zip\r\n0\r\n\r\n"
    assert detail(get, chunks, "Transfer-Encoding: chunked")["body"] == "no zip"
    assert detail(get, "ü".encode() * 3000)["body"] == "ü" * 2041 + CUT
    assert detail(get, b"\0\xff\x1b")["body"] == "\N{REPLACEMENT CHARACTER}" * 3
    for charset, expected in {"ISO-8859-1": "ü", "zlib": "\N{REPLACEMENT CHARACTER}"}.items():
        fields = ("Content-Length: 1", f"Content-Type: text/plain; charset={charset}")
        assert detail(get, b"\xfc", *fields)["body"] == expected


@pytest.mark.parametrize("get", CLIENTS[:3])
def test_a_compressed_answer_is_kept_as_the_client_has_unpacked_it(detail, get):
    packed = gzip.compress(b"no such zip")
    fields = (f"Content-Length: {len(packed)}", "Content-Encoding: gzip")
    assert detail(get, packed, *fields)["body"] == "no such zip"


@unclosed
def test_nobody_waits_for_the_rest_of_an_answer(detail):
    def streaming_requests(url):
        requests.get(url, stream=True).raise_for_status()

    def closing_requests(url):
        with requests.get(url, stream=True) as response:
            response.raise_for_status()

    def streaming_httpx(url):
        with httpx.stream("GET", url, verify=False, timeout=LONGEST_SECONDS) as response:
            response.raise_for_status()

    for get, expected in {
        streaming_requests: None,
        closing_requests: None,
        streaming_httpx: None,
        with_urllib: None,
        urllib.request.urlopen: f"no{CUT}",
        with_aiohttp: None,
    }.items():
        assert detail(get, b"no", "Content-Length: 100").get("body") == expected
    assert "body" not in detail(urllib.request.urlopen, b"", "Content-Length: 100")


def test_the_handler_has_the_last_word(partner, failure):
    def class_of(get, status, **options):
        return failure(get, f"{partner}/{status}", **{"http_errors": True, **options}).error_class

    assert class_of(with_httpx, 404, http_errors={404: "TRANSIENT"}) == "TRANSIENT"
    assert class_of(with_httpx, 410, http_errors={404: "TRANSIENT"}) == "PERMANENT"
    # The errors of requests are OSErrors, and the status says more than that.
    assert class_of(with_requests, 410, errors={OSError: "TRANSIENT"}) == "PERMANENT"
    assert class_of(wrapped_in(Permanent)(with_httpx), 503) == "PERMANENT"
    wrapping = wrapped_in(RuntimeError)(with_httpx)
    assert class_of(wrapping, 503) == "TRANSIENT"
    assert class_of(wrapping, 503, errors={RuntimeError: "AMBIGUOUS"}) == "AMBIGUOUS"


def test_in_a_group_the_strictest_class_and_the_longest_wait_count(partner, failure):
    def get_all(paths):
        errors = []
        for path in paths:
            with pytest.raises(httpx.HTTPStatusError) as raised:
                with_httpx(f"{partner}/{path}")
            errors.append(raised.value)
        raise ExceptionGroup("partners", [*errors, TimeoutError()])

    found = failure(get_all, ["429?Retry-After=7200", "502?Retry-After=3"], http_errors=True)
    assert (found.error_class, found.waits) == ("AMBIGUOUS", True)
    assert found.detail["status"] == 502


def test_an_error_without_a_status_of_the_partner_is_left_alone(partner, failure):
    def without_response(url):
        raise requests.HTTPError("made by hand")

    for get in [*CLIENTS, without_response]:  # aiohttp gives a garbled response the status 400
        found = failure(get, f"{partner}/garbled", http_errors=True)
        assert (found.error_class, found.detail) == ("AMBIGUOUS", None)


def test_the_database_buries_a_410_and_holds_the_lane_of_a_429(partner, rdq):
    handlers = Handlers()

    @handlers.handler("notify", queue="q", http_errors=True)
    def notify(task):
        with_httpx(f"{partner}/{task.text}")

    for path in ("410", "429?Retry-After=120", "200"):
        notify.submit(rdq.connection, path, lane="acme")
    gone, busy = rdq.drain(handlers)
    assert (gone.status, gone.error_type) == ("DEAD", "httpx.HTTPStatusError")
    assert (busy.status, busy.delay >= 120) == ("PENDING", True)


@pytest.mark.parametrize("wrong", [{"404": "TRANSIENT"}, {200: "TRANSIENT"}, {404: "retry"}, [404]])
def test_a_wrong_table_is_refused(wrong):
    with pytest.raises((TypeError, ValueError), match="http_errors"):
        Handlers().handler("h", http_errors=wrong)(print)


def test_the_package_imports_no_client_and_no_validator():
    check = "assert not {'aiohttp', 'httpx', 'pydantic', 'requests'} & {*sys.modules}"
    subprocess.run([sys.executable, "-c", f"import rdq_runner, sys; {check}"], check=True)
