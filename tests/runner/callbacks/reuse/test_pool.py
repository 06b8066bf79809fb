"""Which connections the HTTP client keeps, and what it makes of a stale one."""

import asyncio
import errno
import select
import socket
import ssl
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Event, Thread

import aiohttp
import pytest

from rdq_runner.callbacks import pool, requests
from rdq_runner.callbacks.destinations import Destinations
from rdq_runner.callbacks.requests import Client, StaleConnection
from rdq_runner.callbacks.verdicts import Exchange
from tests.runner.callbacks.receivers import answer, flood, in_turn, raw
from tests.runner.callbacks.reuse.keepers import HANG_UPS, OK, fin
from tests.support.waiting import LONGEST_SECONDS, wait_until

EMPTY = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n"


class Sender:
    """A client whose event loop runs only during a call."""

    def __init__(self, loop):
        self.run = loop.run
        self.client = Client(Destinations.parse(["127.0.0.1"]), ssl.create_default_context())

    def post(self, url, payload=b"{}", may_reuse=True, timeout=3600):
        exchange = Exchange(timeout=timeout)

        async def at_once():  # before the loop has read what arrived since the last call
            async with asyncio.timeout(LONGEST_SECONDS):
                await self.client.post(exchange, url, {}, payload, may_reuse=may_reuse)

        self.run(at_once())
        return exchange

    def reuses(self, url, times, **options):
        return [self.post(url, **options).reused for _ in range(times)]

    def wait_until(self, condition):
        self.run(asyncio.to_thread(wait_until, condition))


@pytest.fixture
def sender(monkeypatch):
    monkeypatch.setattr(pool, "MOST_IDLE", 3)
    with asyncio.Runner() as loop:
        sender = Sender(loop)
        loop.run(sender.client.__aenter__())
        yield sender
        loop.run(sender.client.__aexit__())


def test_any_complete_success_leaves_its_connection_for_the_next_request(sender, keep):
    responses = [
        *map(answer, (202, 204)),
        raw(CHUNKED),
        raw(b"HTTP/1.1 103 Early Hints\r\n\r\n" + EMPTY),
        answer(200, body=b"x" * 900_000),
        OK,
    ]
    receiver = keep(in_turn(OK, OK, *responses))
    assert sender.reuses(receiver.url, 2) == [False, False]
    assert all(sender.reuses(receiver.url, len(responses)))
    assert all(sender.reuses(receiver.url, 2, payload=b"x" * 5_000_000))
    assert all(sender.reuses(receiver.url, 2, payload=b""))
    assert not sender.post(receiver.url, may_reuse=False).reused
    assert receiver.connections == 3


@pytest.mark.parametrize("behave", [answer(200, "Connection: close"), flood])
def test_a_closing_or_endless_response_ends_its_connection(sender, keep, behave):
    receiver = keep(in_turn(OK, behave, OK))
    assert sender.reuses(receiver.url, 4) == [False, False, False, True]


@pytest.mark.parametrize("hang_up", HANG_UPS)
def test_a_stale_connection_is_reported_and_its_receiver_gets_new_ones(sender, keep, hang_up):
    receiver = keep(in_turn(OK, OK, hang_up, OK))
    with pytest.raises(StaleConnection):
        sender.reuses(receiver.url, 3)
    assert len(receiver.requests) == 3
    assert not any(sender.reuses(receiver.url, 2))
    assert sender.reuses(keep(OK).url, 3)[-1]


@pytest.mark.parametrize("beginning", [b"HTTP/1.1 2", b"rest of a body" + EMPTY])
def test_a_connection_on_which_anything_has_arrived_is_not_stale(sender, keep, beginning):
    def begin(request, connection):
        connection.sendall(beginning)
        fin(request, connection)

    with pytest.raises(aiohttp.ClientError):
        sender.reuses(keep(in_turn(OK, OK, begin)).url, 3)


def test_no_delayed_ack_holds_up_a_server_that_writes_its_response_in_parts(sender, keep):
    receiver = keep(OK)
    sender.post(receiver.url)
    for _ in range(4):
        sender.post(receiver.url)
        [idle] = sender.client._idle._idle_until
        assert idle._socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK)


def test_plain_http_gets_a_new_connection_for_each_request(sender, keep):
    receiver = keep(OK, is_secure=False)
    assert not any(sender.reuses(receiver.url, 4))
    assert [request.fields["connection"] for request in receiver.requests] == ["close"] * 4


@pytest.mark.parametrize("surplus", [EMPTY, b"longer than declared"])
def test_what_follows_a_response_answers_no_other_request(sender, keep, surplus):
    receiver = keep(in_turn(OK, raw(EMPTY + surplus), answer(404), OK))
    with suppress(aiohttp.ClientResponseError):
        sender.reuses(receiver.url, 2)
    assert sender.post(receiver.url).status == 404
    assert not any(sender.reuses(receiver.url, 3))


def test_the_rest_of_a_long_first_response_is_no_surplus(sender, keep):
    receiver = keep(answer(200, body=b"x" * 900_000))
    assert sender.reuses(receiver.url, 3) == [False, False, True]


def twice(status):
    """Answer, and add a 200 only when the client has sent its next request or has hung up."""

    def behave(request, connection):
        answer(status)(request, connection)
        select.select([connection], [], [], LONGEST_SECONDS)
        connection.sendall(EMPTY)

    return behave


@pytest.mark.parametrize("status", [302, 400, 429, 500, 503])
def test_a_late_success_after_an_error_is_not_that_of_the_next_task(sender, keep, status):
    receiver = keep(in_turn(OK, OK, twice(status), answer(422)))
    assert [sender.post(receiver.url).status for _ in range(4)] == [200, 200, status, 422]


def test_a_receiver_that_always_answers_twice_gets_no_reuse(sender, keep, monkeypatch):
    monkeypatch.setattr(requests, "_DRAIN_SECONDS", 0.01)
    monkeypatch.setattr(pool, "PAUSE_SECONDS", 0.0)
    receiver = keep(in_turn(twice(202), twice(202), answer(422)))
    assert [sender.post(receiver.url).status for _ in range(3)] == [202, 202, 422]


@pytest.mark.parametrize("is_read", [False, True])
@pytest.mark.parametrize("status", [b"200", b"408"])
def test_what_arrives_on_an_idle_connection_answers_no_request(sender, keep, status, is_read):
    def answer_again_later(request, connection):
        OK(request, connection)
        is_idle.wait()
        connection.sendall(EMPTY.replace(b"200", status))

    is_idle = Event()
    receiver = keep(in_turn(OK, answer_again_later, answer(202)))
    sender.reuses(receiver.url, 2)
    [idle], theirs = sender.client._idle._idle_until, receiver.open[-1]
    is_idle.set()
    assert select.select([idle._socket], [], [], LONGEST_SECONDS)[0]
    if is_read:
        sender.wait_until(lambda: theirs not in receiver.open)
    exchange = sender.post(receiver.url)
    assert (exchange.status, exchange.reused) == (202, False)
    assert not sender.post(receiver.url).reused


@contextmanager
def single_threaded(response):
    """Provide the URL of Python's own server, which serves one connection and reads no body."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            self.wfile.write(response)

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()


@pytest.mark.parametrize("payload", [b"{}", b'{"order": 42}'])
def test_a_careless_server_of_plain_http_refuses_and_starves_no_request(sender, payload):
    async def burst(url):
        posts = [sender.client.post(one, url, {}, payload, may_reuse=True) for one in exchanges]
        await asyncio.wait_for(asyncio.gather(*posts), LONGEST_SECONDS)

    exchanges = [Exchange() for _ in range(4)]
    with single_threaded(EMPTY) as url:
        assert [sender.post(url, payload).status for _ in range(3)] == [200] * 3
        sender.run(burst(url))
    assert [one.status for one in exchanges] == [200] * 4


def test_a_server_that_gives_no_length_is_asked_to_close(sender, keep, monkeypatch):
    monkeypatch.setattr(requests, "_DRAIN_SECONDS", 0.01)
    receiver = keep(raw(b"HTTP/1.1 200 OK\r\n\r\nok"))
    exchanges = [sender.post(receiver.url) for _ in range(3)]
    assert [one.status for one in exchanges] == [200] * 3
    assert [one.body_ended for one in exchanges] == [True, False, True]


@pytest.mark.parametrize("limit", ["IDLE_SECONDS", "GREATEST_AGE_SECONDS", "timeout"])
def test_a_connection_is_closed_when_it_is_idle_or_old(sender, keep, monkeypatch, limit):
    receiver = keep(OK)
    if limit != "timeout":
        monkeypatch.setattr(pool, limit, 0.05 if limit == "IDLE_SECONDS" else 0)
    sender.reuses(receiver.url, 2, timeout=0 if limit == "timeout" else 3600)
    sender.wait_until(lambda: not receiver.open)


def test_idle_connections_and_remembered_receivers_are_bounded(sender, keep, monkeypatch):
    monkeypatch.setattr(pool, "MOST_RECEIVERS", 5)
    receivers = [keep(OK) for _ in range(8)]
    for receiver in receivers:
        sender.reuses(receiver.url, 2)
    sender.wait_until(lambda: [len(one.open) for one in receivers] == [0] * 5 + [1] * 3)
    idle = sender.client._idle
    assert (len(idle._by_origin), len(idle._paused_until)) == (3, 5)


def test_idle_connections_give_way_when_files_are_short(sender, keep, monkeypatch):
    sender.reuses(keep(OK).url, 2)
    [idle], new_socket = sender.client._idle._idle_until, requests.Socket

    def if_free(*arguments):
        if idle._socket.fileno() >= 0:
            raise OSError(errno.EMFILE, "Too many open files")
        return new_socket(*arguments)

    monkeypatch.setattr(requests, "Socket", if_free)
    other = keep(OK)
    assert sender.post(other.url).status == 200
    assert [request.body for request in other.requests] == [b"{}"]
