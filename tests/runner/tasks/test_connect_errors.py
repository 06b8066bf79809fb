"""A refused connection is known in any wrapping, and reported as a fact and not as a class."""

import asyncio
import errno
import http.client
import os
import socket
import struct
import threading
import urllib.request
from contextlib import closing

import aiohttp
import asyncpg
import httpx
import httpx2
import psycopg
import psycopg2
import pytest
import requests
import sqlalchemy
import urllib3
from psycopg.types.json import Jsonb

from rdq_runner import Ambiguous
from rdq_runner.tasks.outcomes import describe
from rdq_runner.tasks.shortages import shortage
from tests.support.ipv6 import pretend_ipv6
from tests.support.waiting import LONGEST_SECONDS

HOST = "127.0.0.1"


def with_http_client(port, seconds=LONGEST_SECONDS):
    with closing(http.client.HTTPConnection(HOST, port, seconds)) as connection:
        connection.request("POST", "/")
        connection.getresponse()


async def with_aiohttp(port, *total, **limits):
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(*total, **limits)) as session:
        await session.post(f"http://{HOST}:{port}")


async def with_async_httpx(port, seconds):
    async with httpx.AsyncClient(follow_redirects=True) as client:
        await client.post(f"http://{HOST}:{port}", timeout=seconds)


HTTP = {
    "urllib": lambda port, s=LONGEST_SECONDS: urllib.request.urlopen(
        f"http://{HOST}:{port}", b"", s
    ),
    "requests": lambda port, s=LONGEST_SECONDS: requests.post(f"http://{HOST}:{port}", timeout=s),
    "httpx": lambda port, s=LONGEST_SECONDS: httpx.post(
        f"http://{HOST}:{port}", timeout=s, follow_redirects=True
    ),
    "httpx2": lambda port, s=LONGEST_SECONDS: httpx2.post(
        f"http://{HOST}:{port}", timeout=s, verify=False
    ),
    "async httpx": lambda port, s=LONGEST_SECONDS: asyncio.run(with_async_httpx(port, s)),
    "aiohttp": lambda port, s=LONGEST_SECONDS: asyncio.run(with_aiohttp(port, s)),
    "aiohttp by phase": lambda port, s=LONGEST_SECONDS: asyncio.run(
        with_aiohttp(port, connect=s, sock_read=s)
    ),
    "urllib3": lambda port, s=LONGEST_SECONDS: urllib3.request(
        "POST", f"http://{HOST}:{port}", timeout=s, retries=urllib3.Retry(connect=0)
    ),
    "http.client": with_http_client,
}
CLIENTS = HTTP | {
    "psycopg": lambda port: psycopg.connect(host=HOST, port=port),
    "psycopg2": lambda port: psycopg2.connect(host=HOST, port=port),
    "asyncpg": lambda port: asyncio.run(asyncpg.connect(host=HOST, port=port)),
    "sqlalchemy": lambda port: sqlalchemy.create_engine(
        f"postgresql+psycopg://{HOST}:{port}/none"
    ).connect(),
}


@pytest.fixture(autouse=True)
def no_proxy(monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.fixture
def closed():
    with socket.socket() as bound:
        bound.bind((HOST, 0))
        yield bound.getsockname()[1]


@pytest.fixture
def silent():
    with socket.create_server((HOST, 0)) as server:
        yield server.getsockname()[1]


@pytest.fixture
def full():
    """A port whose backlog is full, so that a connect gets no answer."""
    with (
        socket.create_server((HOST, 0), backlog=0) as server,
        socket.create_connection(server.getsockname()),
    ):
        yield server.getsockname()[1]


@pytest.fixture
def resetting():
    """A port whose server reads one request, and resets the connection."""

    def serve():
        with server.accept()[0] as client:
            client.recv(65536)
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    with socket.create_server((HOST, 0)) as server:
        threading.Thread(target=serve, daemon=True).start()
        yield server.getsockname()[1]


def raised(first, then=None):
    """Return what `first` raises, or what `then` raises while that is being handled."""
    try:
        first()
    except Exception as error:
        return raised(then) if then else error
    raise AssertionError("nothing was raised")


def class_of(error, errors=None):
    failure = describe(error, errors or {})
    assert failure.minimal().is_unsent == failure.is_unsent
    return "unsent" if failure.is_unsent else failure.error_class


def caused(error, cause):
    error.__cause__ = cause
    return error


@pytest.mark.parametrize("client", CLIENTS)
def test_a_refused_connection_is_unsent_with_every_client(client, closed):
    error = raised(lambda: CLIENTS[client](closed))
    assert class_of(error) == "unsent"
    assert class_of(ExceptionGroup("g", [caused(RuntimeError(), error)])) == "unsent"


@pytest.mark.parametrize("client", [*HTTP, "psycopg", "asyncpg"])
@pytest.mark.parametrize("addresses", [[], ["127.0.0.1", "127.0.0.2"]], ids=["none", "two"])
def test_a_name_without_an_address_that_answers_is_unsent(client, addresses, closed, monkeypatch):
    def look_up(host, port, *_, **__):
        if not addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (a, int(port))) for a in addresses]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setitem(globals(), "HOST", "localhost")
    with socket.socket() as second:
        second.bind(("127.0.0.2", closed))
        assert class_of(raised(lambda: CLIENTS[client](closed))) == "unsent"


@pytest.mark.parametrize("client", HTTP)
def test_a_connect_that_times_out_is_unsent_if_its_error_shows_that(client, full):
    # The total timeout of aiohttp does not say how far its request has come.
    expected = None if client == "aiohttp" else "unsent"
    assert class_of(raised(lambda: HTTP[client](full, 0.2))) == expected


@pytest.mark.parametrize("client", HTTP)
def test_a_timeout_of_the_answer_is_not_unsent(client, silent):
    assert class_of(raised(lambda: HTTP[client](silent, 0.3))) is None


def test_a_timeout_around_several_requests_is_not_unsent_because_one_was_connecting(full):
    async def both():
        await asyncio.wait_for(asyncio.gather(asyncio.sleep(60), with_aiohttp(full)), 0.1)

    assert class_of(raised(lambda: asyncio.run(both()))) is None


def without_ipv6(monkeypatch, number):
    """Give every name an address of each family, and let connects with IPv6 fail."""
    connect = socket.socket.connect

    def look_up(host, port, *_, **__):
        addresses = {socket.AF_INET: ("127.0.0.1", port), socket.AF_INET6: ("::1", port, 0, 0)}
        return [(kind, socket.SOCK_STREAM, 6, "", address) for kind, address in addresses.items()]

    def fail(self, address):
        if self.family == socket.AF_INET6:
            raise OSError(number, os.strerror(number))
        connect(self, address)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(socket.socket, "connect", fail)
    pretend_ipv6(monkeypatch, is_there=False)


@pytest.mark.parametrize("client", HTTP)
@pytest.mark.parametrize("number", ["EADDRNOTAVAIL", "EAFNOSUPPORT", "ENETUNREACH"])
def test_a_refusal_is_unsent_and_no_shortage_without_ipv6(client, number, closed, monkeypatch):
    without_ipv6(monkeypatch, getattr(errno, number))
    monkeypatch.setitem(globals(), "HOST", "localhost")
    error = raised(lambda: HTTP[client](closed))
    assert (class_of(error), shortage(error)) == ("unsent", None)


@pytest.mark.parametrize("client", HTTP)
def test_a_lack_of_ports_is_a_shortage(client, closed, monkeypatch):
    def fail(*_):
        raise OSError(errno.EADDRNOTAVAIL, "no port is free")

    monkeypatch.setattr(socket.socket, "connect", fail)
    pretend_ipv6(monkeypatch, is_there=True)
    assert "no port is free" in shortage(raised(lambda: HTTP[client](closed)))


@pytest.mark.parametrize("client", HTTP)
@pytest.mark.parametrize("refused_first", [True, False])
def test_a_refusal_before_or_after_a_request_that_was_sent_is_not_unsent(
    client, closed, resetting, refused_first
):
    first, second = (closed, resetting) if refused_first else (resetting, closed)
    error = raised(lambda: HTTP[client](first), lambda: HTTP[client](second))
    assert class_of(error) in (None, "AMBIGUOUS")


def test_only_harmless_errors_may_come_before_a_refusal_and_none_after_it(closed):
    def refuse():
        HTTP["requests"](closed)

    assert class_of(raised(refuse, refuse)) == "unsent"
    assert class_of(raised(lambda: {}["not cached"], refuse)) == "unsent"
    assert class_of(raised(refuse, lambda: 1 / 0)) is None


def test_the_handler_has_the_last_word_on_every_link(closed):
    error = raised(lambda: HTTP["httpx"](closed))
    assert class_of(error, {ConnectionRefusedError: "PERMANENT"}) == "PERMANENT"
    assert class_of(error, {ConnectionRefusedError: "TRANSIENT"}) == "TRANSIENT"
    assert class_of(error, {httpx.HTTPError: "AMBIGUOUS"}) == "AMBIGUOUS"
    assert class_of(caused(RuntimeError(), caused(Ambiguous(), error))) == "AMBIGUOUS"


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        (socket.gaierror(), "unsent"),
        (OSError(errno.ENETUNREACH, "no IPv6"), "unsent"),
        (ConnectionResetError(), None),
        (TimeoutError(), None),
    ],
    ids=repr,
)
def test_a_wrapped_group_is_unsent_if_no_member_has_connected(other, expected):
    group = ExceptionGroup("g", [ConnectionRefusedError(), other])
    assert class_of(caused(OSError("All connection attempts failed"), group)) == expected


def test_no_rule_of_a_queue_ends_the_retries_of_a_refused_connection(db):
    rules = [{"match": "*", "class": "PERMANENT"}]
    db.execute("select rdq.create_queue('q', %s)", [Jsonb({"error_rules": rules})])
    failure = Jsonb(describe(ConnectionRefusedError(), {}).document())
    db.execute("select rdq.submit('q', 'h', 'x'::text, error => %s)", [failure])
    ending = db.execute("select status, last_error_class from rdq.tasks").fetchall()
    assert ending == [("PENDING", "TRANSIENT")]


def test_an_error_of_the_server_that_quotes_a_refusal_is_not_one(db):
    statement = "do $$ begin raise 'failed: Connection refused' using errcode = '08001'; end $$"
    assert class_of(raised(lambda: db.execute(statement))) is None


def test_an_exception_that_is_its_own_cause_has_no_class():
    error = ValueError()
    assert class_of(caused(error, error)) is None
