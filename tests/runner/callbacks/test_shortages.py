"""A lack of resources in the runner costs no task an attempt."""

import errno
import os
import socket
import threading
import time
from io import BytesIO
from typing import Any
from urllib.error import URLError

import pytest

from rdq_runner import Ambiguous, Handlers, Permanent, Task
from rdq_runner.callbacks import name_lookup
from rdq_runner.callbacks.connections import Post
from rdq_runner.callbacks.requests import Client
from rdq_runner.callbacks.verdicts import Exchange
from rdq_runner.execution import coroutines
from rdq_runner.tasks.shortages import handed_back, shortage
from tests.runner.callbacks.conftest import Callbacks, Receive, Start
from tests.runner.callbacks.receivers import answer
from tests.support.ipv6 import pretend_ipv6
from tests.support.waiting import FULL, wait_until

NUMBERS = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS, errno.EADDRNOTAVAIL)


@pytest.fixture
def with_ipv6(monkeypatch: pytest.MonkeyPatch) -> None:
    pretend_ipv6(monkeypatch, is_there=True)


@pytest.mark.usefixtures("with_ipv6")
@pytest.mark.parametrize("number", NUMBERS, ids=errno.errorcode.get)
def test_a_handler_that_fails_for_lack_of_resources_is_released(
    queue: Callbacks, start: Start, caplog: pytest.LogCaptureFixture, number: int
) -> None:
    # https://github.com/HubSpot/Singularity/issues/1765
    queue.alter(max_attempts=1)
    handlers = Handlers()
    short = [True]

    @handlers.handler("act")
    def act(task: Task) -> None:
        if short:
            short.pop()
            raise URLError(OSError(number, os.strerror(number)))

    start(handlers=handlers)
    task = queue.send(handler="act")
    queue.wait_for_outcomes("RELEASED", task)
    assert os.strerror(number) in queue.last(task).message
    [said] = [r for r in caplog.records if r.msg == "runner cannot work"]
    assert said.levelname == "WARNING"
    queue.make_due(task)
    queue.wait_for("SUCCEEDED", task)


@pytest.mark.usefixtures("with_ipv6")
@pytest.mark.parametrize("number", NUMBERS, ids=errno.errorcode.get)
def test_a_callback_that_fails_for_lack_of_resources_is_released(
    queue: Callbacks,
    start: Start,
    receive: Receive,
    monkeypatch: pytest.MonkeyPatch,
    number: int,
) -> None:
    queue.alter(max_attempts=1)
    open_socket = Client._open_socket
    short = [True]

    def lacking(self: Client, info: tuple[Any, ...]) -> socket.socket:
        if short:
            short.pop()
            raise OSError(number, os.strerror(number))
        return open_socket(self, info)

    monkeypatch.setattr(Client, "_open_socket", lacking)
    queue.set_endpoint(receive(answer(200)).url)
    start()
    task = queue.send()
    queue.wait_for_outcomes("RELEASED", task)
    assert os.strerror(number) in queue.last(task).message
    queue.make_due(task)
    queue.wait_for("SUCCEEDED", task)


def test_a_callback_to_an_ipv6_address_without_ipv6_is_no_lack_of_resources(
    queue: Callbacks, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.EADDRNOTAVAIL, os.strerror(errno.EADDRNOTAVAIL))

    monkeypatch.setattr(socket.socket, "connect", fail)
    pretend_ipv6(monkeypatch, is_there=False)
    queue.set_endpoint("http://[::1]/")
    start(allow_destinations=["::1"])
    task = queue.send()
    [first, *_] = wait_until(lambda: [one for one in queue.history(task) if one.finished_at])
    assert (first.error_type, first.error_class) == ("http.connect", "TRANSIENT")


def test_a_name_server_that_does_not_answer_delays_only_its_own_endpoints(
    queue: Callbacks, start: Start, receive: Receive, monkeypatch: pytest.MonkeyPatch
) -> None:
    # https://github.com/python/cpython/issues/112169
    queue.alter(max_attempts=1)
    resolve, answers = socket.getaddrinfo, threading.Event()
    asked = []

    def hang(host: Any, *rest: Any, **options: Any) -> Any:
        if host == "dead.example":
            asked.append(host)
            answers.wait(120)
            raise socket.gaierror(socket.EAI_AGAIN, "no answer")
        return resolve(host, *rest, **options)

    monkeypatch.setattr(socket, "getaddrinfo", hang)
    receiver = receive(answer(200))
    queue.set_endpoint("http://dead.example/", "dead", timeout="60 seconds")
    queue.set_endpoint(f"http://localhost:{receiver.port}/", "alive", timeout="30 seconds")
    runner = start(concurrency=8, allow_destinations=["127.0.0.0/8", "::1"])
    dead = [queue.send(handler="dead") for _ in range(6)]
    queue.wait_for("IN_FLIGHT", *dead)
    wait_until(lambda: len(asked) >= 2)
    alive = [queue.send(handler="alive") for _ in range(10)]
    queue.wait_for("SUCCEEDED", *alive)
    assert [queue.outcomes(task) for task in alive] == [["SUCCEEDED"]] * 10
    # Requests for the same name share one look-up. The other one is the check at the start.
    assert len(asked) == 2
    began = time.monotonic()
    runner.stop(grace=0)
    assert time.monotonic() - began < (5 if FULL else 25)  # the requests have a minute
    assert [queue.outcomes(task) for task in dead] == [["RELEASED"]] * 6
    answers.set()


class Liar(Exception):
    @property
    def reason(self) -> object:
        raise SystemExit(3)


def caused(error: Exception, cause: Exception) -> Exception:
    error.__cause__ = cause
    return error


def while_handling(cause: Exception, error: Exception) -> Exception:
    """Return an error whose cause is only in its ``__context__``."""
    try:
        try:
            raise cause
        except Exception:
            raise error  # noqa: B904
    except Exception as raised:
        return raised


@pytest.mark.parametrize(
    ("error", "short"),
    [
        (OSError(errno.EMFILE, "Too many open files"), True),
        (caused(ValueError("cannot connect"), OSError(errno.EMFILE, "Too many")), True),
        (while_handling(OSError(errno.EMFILE, "Too many"), ValueError("cannot connect")), True),
        # The second error comes from a fallback of the handler.
        (while_handling(OSError(errno.EMFILE, "Too many"), ConnectionResetError()), False),
        (while_handling(OSError(errno.EMFILE, "Too many"), Permanent("no such card")), False),
        (while_handling(OSError(errno.EMFILE, "Too many"), TimeoutError()), False),
        # A request may have had its effect before the shortage.
        (while_handling(TimeoutError(), OSError(errno.EMFILE, "Too many")), False),
        (while_handling(ConnectionResetError(), OSError(errno.EMFILE, "Too many")), False),
        (while_handling(ConnectionRefusedError(), OSError(errno.EMFILE, "Too many")), True),
        (ExceptionGroup("g", [OSError(errno.EMFILE, "a"), OSError(errno.ENFILE, "b")]), True),
        (RuntimeError("can't start new thread"), True),
        (ExceptionGroup("g", [OSError(errno.EMFILE, "a"), ValueError()]), False),
        (OSError(errno.ECONNREFUSED, "refused"), False),
        (RuntimeError("something else"), False),
        (Liar(), False),
    ],
)
def test_errors_for_lack_of_resources_are_recognized(error: Exception, short: bool) -> None:
    assert (shortage(error) is not None) == short


def test_a_look_up_without_a_free_thread_is_tried_again(
    queue: Callbacks, start: Start, receive: Receive, monkeypatch: pytest.MonkeyPatch
) -> None:
    begin = threading.Thread.start
    short = ["the check at the start", "the first attempt"]

    def lacking(self: threading.Thread) -> None:
        if short and getattr(self, "_target", None) is name_lookup._look_up:
            short.pop()
            raise RuntimeError("can't start new thread")
        begin(self)

    monkeypatch.setattr(threading.Thread, "start", lacking)
    queue.set_endpoint(f"http://localhost:{receive(answer(200)).port}/")
    start(allow_destinations=["127.0.0.0/8", "::1"])
    task = queue.send()
    queue.wait_for_outcomes("RELEASED", task)
    queue.make_due(task)
    queue.wait_for("SUCCEEDED", task)


@pytest.mark.parametrize("part", [b"x", b"a\n", b"a: b\r\n"])
def test_headers_that_arrive_byte_by_byte_cost_little(part: bytes) -> None:
    exchange = Exchange()
    post = Post(exchange, "host", BytesIO(), 0)
    began = time.process_time()
    for byte in b"HTTP/1.1 200 OK\r\n":
        post.read_head(bytes([byte]))
    for _ in range(65_536):
        post.read_head(part)
    assert time.process_time() - began < 5
    assert exchange.status == 200


def test_an_attempt_that_may_have_had_an_effect_is_not_released(
    queue: Callbacks, start: Start
) -> None:
    queue.alter(ambiguous_attempts=1)
    handlers = Handlers()

    @handlers.handler("act")
    def act(task: Task) -> None:
        raise Ambiguous("sent, and no room for the answer") from OSError(errno.EMFILE, "Too many")

    start(handlers=handlers)
    task = queue.send(handler="act")
    queue.wait_for("DEAD", task)
    assert queue.last(task).error_class == "AMBIGUOUS"


@pytest.mark.parametrize("kind", ["plain", "async"])
def test_a_handler_that_cannot_start_for_lack_of_resources_is_released(
    queue: Callbacks, start: Start, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    queue.alter(max_attempts=1)
    handlers = Handlers()
    begin = threading.Thread.start
    short = [True]

    @handlers.handler("plain")
    def act(task: Task) -> None: ...

    @handlers.handler("async")
    async def act_async(task: Task) -> None: ...

    def start_thread(self: threading.Thread) -> None:
        if short and self.name.startswith("rdq-slot"):
            short.pop()
            raise RuntimeError("can't start new thread")
        begin(self)

    def make_loop(*_: object) -> coroutines.EventLoop:
        monkeypatch.undo()
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    if kind == "plain":
        monkeypatch.setattr(threading.Thread, "start", start_thread)
    else:
        monkeypatch.setattr(coroutines, "OwnEventLoop", make_loop)
    runner = start(handlers=handlers)
    task = queue.send(handler=kind)
    queue.wait_for_outcomes("RELEASED", task)
    queue.make_due(task)
    queue.wait_for("SUCCEEDED", task)
    assert runner.error is None


def test_a_first_endpoint_without_a_free_thread_is_served_later(
    queue: Callbacks, start: Start, receive: Receive, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue.alter(max_attempts=1)
    begin, has_threads, started = threading.Thread.start, threading.Event(), threading.Event()

    def lacking(self: threading.Thread) -> None:
        if self.name == "rdq-callbacks":
            if not has_threads.is_set():
                raise RuntimeError("can't start new thread")
            started.set()
        begin(self)

    monkeypatch.setattr(threading.Thread, "start", lacking)
    queue.set_endpoint(receive(answer(200)).url)
    start()
    task = queue.send()
    queue.wait_for_outcomes("RELEASED", task)
    assert "threads" in queue.last(task).message
    has_threads.set()
    wait_until(started.is_set)
    queue.make_due(task)
    queue.wait_for("SUCCEEDED", task)


def test_tasks_released_together_are_due_at_different_times() -> None:
    delays = {handed_back("short").delay for _ in range(100)}
    assert len(delays) > 90
    assert min(delays) >= 8
    assert max(delays) <= 12
