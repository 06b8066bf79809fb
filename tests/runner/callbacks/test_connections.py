"""What becomes of a callback's socket, and that rdq's hooks in aiohttp are called."""

import asyncio
import socket
import ssl
import subprocess
from contextlib import suppress
from importlib.metadata import requires, version
from pathlib import Path

import pytest
import uvloop
from packaging.requirements import Requirement

from rdq_runner.callbacks import connections
from tests.runner.callbacks.receivers import answer
from tests.support.waiting import LONGEST_SECONDS, wait_until

LARGE = 20_000_000
# aiohttp hands this much to asyncio at once, and small buffers of the kernel cannot hold it.
ONE_WRITE = 50_000
SMALL_BUFFER = 4096


@pytest.fixture
def sockets(monkeypatch):
    """The sockets that callbacks have opened. Each has a small buffer."""
    opened, initialize = [], socket.socket.__init__

    def note(self, *arguments):
        initialize(self, *arguments)
        self.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SMALL_BUFFER)
        opened.append(self)

    monkeypatch.setattr(connections.Socket, "__init__", note)
    return opened


@pytest.fixture
def listener():
    """A socket that accepts and reads only when the test does, and has a small buffer."""
    with socket.socket() as bound:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SMALL_BUFFER)
        bound.bind(("127.0.0.1", 0))
        bound.listen()
        bound.settimeout(LONGEST_SECONDS)
        yield bound


def url_of(listener):
    return f"http://127.0.0.1:{listener.getsockname()[1]}/"


@pytest.fixture
def tls(tmp_path, monkeypatch):
    """A server's context, whose CA was made with the defaults of openssl and is trusted."""
    for words in (
        "req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=ca",
        "req -new -newkey rsa:2048 -nodes -keyout key -out request -subj /CN=localhost",
        "x509 -req -in request -CA ca.pem -CAkey ca.key -CAcreateserial -out pem -extfile names",
    ):
        (tmp_path / "names").write_text("subjectAltName=IP:127.0.0.1")
        subprocess.run(["openssl", *words.split()], cwd=tmp_path, check=True, capture_output=True)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pem", tmp_path / "key")
    return context


def test_a_ca_with_the_defaults_of_openssl_is_trusted_on_every_python(queue, start, receive, tls):
    queue.set_endpoint(receive(answer(200), tls=tls).url)
    start()
    task = queue.send()
    assert wait_until(lambda: queue.outcomes(task)) == ["SUCCEEDED"]


@pytest.mark.parametrize("is_secure", [False, True])
@pytest.mark.parametrize("status", [None, 413, 202])
def test_a_frozen_receiver_keeps_no_socket_of_an_attempt_that_has_ended(
    queue, start, receive, sockets, request, monkeypatch, status, is_secure
):
    def freeze(*call):
        if status:
            answer(status)(*call)
        receiver.ended.wait()

    monkeypatch.setattr(connections, "_STALL_SECONDS", 0.01)
    queue.alter(max_attempts=1, max_payload_bytes=LARGE)
    tls = request.getfixturevalue("tls") if is_secure else None
    receiver = receive(freeze, reads_bodies=False, tls=tls)
    queue.set_endpoint(receiver.url, timeout="1 second")
    start()
    task = queue.send(b"x" * LARGE)
    wait_until(lambda: queue.outcomes(task))
    wait_until(lambda: all(one.fileno() == -1 for one in sockets))


@pytest.mark.parametrize("status", [202, 303])
def test_a_receiver_that_reads_only_after_its_success_gets_all_that_was_written(
    queue, start, listener, sockets, status
):
    rules = [{"status": "303", "class": "SUCCEEDED"}]
    queue.set_endpoint(url_of(listener), timeout="1 hour", rules=rules)
    start()
    task = queue.send(b"x" * ONE_WRITE + b"end")
    with listener.accept()[0] as connection:
        wait_until(lambda: sockets[0].is_behind and connection.recv(1))
        connection.sendall(b"HTTP/1.1 %d Early\r\nContent-Length: 0\r\n\r\n" % status)
        queue.wait_for("SUCCEEDED", task)
        with connection.makefile("rb") as rest:
            assert rest.read().endswith(b"end")


@pytest.mark.parametrize("size", [1_000_000, LARGE])
def test_a_request_that_has_timed_out_is_not_completed_later(queue, start, listener, size):
    queue.alter(max_attempts=1, max_payload_bytes=LARGE)
    queue.set_endpoint(url_of(listener), timeout="1 second")
    start()
    queue.wait_for("DEAD", queue.send(b"x" * size))
    received = 0
    with suppress(ConnectionError, TimeoutError), listener.accept()[0] as thawed:
        while data := thawed.recv(size):
            received += len(data)
    assert received < size


@pytest.mark.parametrize(
    "fields",
    [["Content-Security-Policy: " + "x" * 60_000], [f"Set-Cookie: a{n}=b" for n in range(400)]],
    ids=["long", "many"],
)
def test_large_headers_hide_neither_the_wait_nor_the_body(queue, start, receive, fields):
    queue.set_endpoint(receive(answer(422, *fields, "Retry-After: 7200", body=b"later")).url)
    start()
    queue.wait_for_outcomes("FAILED", task := queue.send())
    attempt = queue.last(task)
    assert (attempt.error_class, attempt.detail["body"]) == ("TRANSIENT", "later")
    assert (queue.task(task).next_attempt_at - attempt.finished_at).total_seconds() >= 7200


def test_only_the_tested_minor_releases_of_aiohttp_are_allowed():
    [bound] = [one for one in map(Requirement, requires("rdq-runner")) if one.name == "aiohttp"]
    lock = (Path(__file__).parents[3] / "requirements.lock").read_text()
    major, minor, _ = lock.partition("\naiohttp==")[2].split(".", 2)
    assert version("aiohttp") in bound.specifier
    assert f"{major}.{int(minor) + 1}.0" not in bound.specifier


@pytest.mark.parametrize("is_bypassed", [False, True])
def test_the_first_callback_tells_if_aiohttp_bypasses_the_socket(
    queue, start, receive, monkeypatch, caplog, is_bypassed
):
    for name in ("send", "sendmsg") * is_bypassed:
        monkeypatch.delattr(connections.Socket, name)
    queue.set_endpoint(receive(answer(200)).url)
    start()
    queue.wait_for("SUCCEEDED", queue.send(), queue.send())
    assert caplog.text.count("aiohttp bypasses rdq") == is_bypassed


def test_an_application_with_uvloop_loses_no_early_answer(
    queue, start, receive, sockets, monkeypatch
):
    def reject(request, connection):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        answer(413)(request, connection)

    monkeypatch.setattr(asyncio, "new_event_loop", uvloop.new_event_loop)
    queue.alter(max_attempts=1)
    queue.set_endpoint(receive(reject, reads_bodies=False).url)
    start()
    queue.wait_for("DEAD", *(tasks := [queue.send(b"x" * 900_000) for _ in range(8)]))
    assert {queue.last(task).error_type for task in tasks} == {"http.413"}
    assert all(one.has_written for one in sockets)
