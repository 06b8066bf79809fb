"""Large JSON, in a request or in a claim, holds up other requests no longer than plain text does.

The tests count the turns of the event loop, and the memory that each takes, since building values
is what is slow. With RDQ_TEST_FULL=1 they time the turns.
"""

import asyncio
import json
import time
import tracemalloc
from collections.abc import Callable
from copy import copy
from selectors import DefaultSelector, SelectorKey
from urllib.parse import parse_qsl, urlencode
from uuid import uuid4

import httpx
import pytest

import rdq_server
from rdq_server.console import forms
from rdq_server.core import large_json
from tests.support.servers import Site
from tests.support.waiting import FULL

SIZE = 4_000_000
TEXT = f'"{"x" * SIZE}"'
DENSE = f"[{'[],' * (SIZE // 3)}0]"
QUOTES = json.dumps('"' * (SIZE // 8))
ID = uuid4()
MOST_BYTES_OF_A_TURN = 40_000_000
"""A few copies of a body. The values of one take 60 MB or more."""


class Turns(DefaultSelector):
    """Measures the turns of an event loop, which asks its selector between any two."""

    def __init__(self) -> None:
        super().__init__()
        self.begin()

    def begin(self) -> None:
        self.given_away, self.most_bytes, self.most_seconds = 0, 0, 0.0
        self._note_the_start()

    def select(self, timeout: float | None = None) -> list[tuple[SelectorKey, int]]:
        self.given_away += timeout == 0  # somebody could have gone on at once
        self.most_bytes = max(self.most_bytes, tracemalloc.get_traced_memory()[1] - self._bytes)
        self.most_seconds = max(self.most_seconds, time.thread_time() - self._seconds)
        ready = super().select(timeout)
        self._note_the_start()
        return ready

    def _note_the_start(self) -> None:
        tracemalloc.reset_peak()
        self._bytes, self._seconds = tracemalloc.get_traced_memory()[0], time.thread_time()


Post = Callable[[str, str], tuple[httpx.Response, Turns]]


def members(count: int) -> str:
    return '{"' + '":"","'.join(map(str, range(count))) + '":""}'


@pytest.fixture(scope="module")
def post(site: Site) -> Post:
    """Send a body, as NDJSON if it has a line end. Return the answer and its turns."""
    token = site.token(site.role("admin"))
    for queue in ("q", "c"):
        site.value("""select rdq.create_queue(%s, '{"max_payload_bytes": 8000000}')""", queue)

    async def send(path: str, body: str, turns: Turns) -> tuple[httpx.Response, Turns]:
        server = rdq_server.app(site.login_dsn, console=False, upkeep=False, statement_timeout=60)
        kind = "application/x-ndjson" if "\n" in body else "application/json"
        headers = {"authorization": f"Bearer {token}", "content-type": kind}
        client = httpx.AsyncClient(transport=httpx.ASGITransport(server), headers=headers)
        async with server.lifespan(), client:
            await client.get("http://rdq/v1/me")
            content = body.encode()
            if not FULL:
                tracemalloc.start()
            try:
                turns.begin()
                answer = await client.post(f"http://rdq/v1{path}", content=content)
                await asyncio.sleep(0)
                return answer, copy(turns)
            finally:
                tracemalloc.stop()

    def run(path: str, body: str) -> tuple[httpx.Response, Turns]:
        turns = Turns()
        with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(turns)) as runner:
            return runner.run(send(path, body, turns))

    return run


@pytest.fixture(scope="module")
def plain(post: Post) -> Turns:
    return post("/queues/q/tasks", f'{{"handler": "h", "payload": {TEXT}}}')[1]


def assert_bearable(turns: Turns, plain: Turns, least_turns: int) -> None:
    assert turns.given_away >= least_turns
    if FULL:
        assert turns.most_seconds < max(5 * plain.most_seconds, 0.15)
    else:
        assert turns.most_bytes < MOST_BYTES_OF_A_TURN


# The path, the body, the status of the answer, and how many turns the server gives away at least.
BODIES: dict[str, tuple[str, Callable[[], str], int, int]] = {
    "headers": (
        "/queues/q/tasks",
        lambda: f'{{"handler":"h","payload":1,"headers":{members(650_000)}}}',
        400,
        15,
    ),
    "a payload": ("/queues/q/tasks", lambda: f'{{"handler":"h","payload":{DENSE}}}', 201, 2),
    "a repeated field": (
        "/queues/q/tasks",
        lambda: "{" + '"handler":"h",' * 550_000 + '"payload":1}',
        400,
        15,
    ),
    "a batch": (
        "/queues/q/tasks",
        lambda: f'{{"handler":"h","payload":1,"headers":{members(800)}}}\n' * 1000,
        400,
        1000,
    ),
    "a list": ("/claims", lambda: json.dumps({"runner": "r", "queues": ["q"] * 10**6}), 400, 8),
    "a patch": (f"/tasks/{ID}/redrive", lambda: f'{{"patch":{members(650_000)}}}', 400, 15),
    "quotation marks": (
        f"/tasks/{ID}/fail",
        lambda: f'{{"claim_token":"{ID}","error_type":"E","stack":{QUOTES}}}',
        404,
        3,
    ),
}


@pytest.mark.parametrize("name", BODIES)
def test_a_large_body_does_not_stall_the_server(post: Post, plain: Turns, name: str) -> None:
    path, body, status, least_turns = BODIES[name]
    answer, turns = post(path, body())
    assert answer.status_code == status
    assert_bearable(turns, plain, least_turns)


@pytest.mark.parametrize("tasks", [1, 100])
def test_a_claim_of_large_payloads_does_not_stall_the_server(
    site: Site, post: Post, plain: Turns, tasks: int
) -> None:
    payload = f"[{'[],' * (SIZE // 3 // tasks)}0]"
    site.value("select rdq.submit('c', 'h', %s::json) from generate_series(1, %s)", payload, tasks)
    answer, turns = post("/claims", '{"runner":"r","queues":["c"],"max_tasks":100,"lease":600}')
    assert answer.text.count(f'"payload":{payload}') == tasks
    assert_bearable(turns, plain, SIZE // large_json.PIECE_BYTES)


def test_a_payload_does_not_count_against_the_limit_on_values(post: Post) -> None:
    error = f'{{"type": "E", "message": "{"," * 200_000}"}}'
    body = f'{{"handler": "h", "payload": [{"1," * 200_000}1], "error": {error}}}'
    assert post("/queues/q/tasks", body)[0].status_code == 201
    assert "truncated" in post("/queues/q/tasks", body[:-1])[0].json()["detail"]


@pytest.mark.parametrize("piece_bytes", [1, 7, 1000])
@pytest.mark.parametrize(
    ("text", "is_readable"),
    [
        (b'[[[1, true, null, -2.5e3]], {"a": [1]}]', True),
        (b"[1, [2, [3, [4]]]]", False),
        (rb'[[["[[,[[", "\\", "\",[[[,", "\\\",1e999,{"]]]', True),
        (rb'["\\", [0, [0, [0]]]]', False),
        (b'"text"', True),
        (b"[0, 1e999]", False),
        (b"[0, %b]" % (b"9" * 5000), False),
        (rb'["\ud800"]', False),
        (b'["\xff"]', False),
        (b"[1,", False),
        (b"", False),
    ],
    ids=lambda value: repr(value)[:40],
)
def test_json_is_measured_alike_wherever_its_pieces_end(
    monkeypatch: pytest.MonkeyPatch, piece_bytes: int, text: bytes, is_readable: bool
) -> None:
    monkeypatch.setattr(large_json, "PIECE_BYTES", piece_bytes)
    assert asyncio.run(large_json.is_readable(text, 3)) == is_readable


def test_a_form_is_read_in_pieces_as_it_would_be_at_once() -> None:
    body = urlencode({"payload": '{"é": "a+b %"}' * 30_000, "a b": ""}) + "&&alone&odd=%zz%4"
    assert forms.fields(body.encode()) == parse_qsl(body, keep_blank_values=True)
