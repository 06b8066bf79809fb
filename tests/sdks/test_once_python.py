"""A task that runs once is not repeated if a real client hides a request behind a refusal."""

import socket
import threading
from datetime import timedelta

import httpx
import httpx2
import openai
import psycopg
import pytest
import requests

from rdq_runner import Handlers, Runner, submit
from tools.clock import Clock

HOST = "127.0.0.1"
WORK = "the-work"
ANSWERS = {
    "none": "",
    "redirect": "HTTP/1.1 303 See Other\r\nLocation: /receipt\r\nConnection: close\r\n\r\n",
    "success": "HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n",
}


def retried_by_openai(port):
    with openai.OpenAI(api_key="none", base_url=f"http://{HOST}:{port}") as client:
        client.responses.create(model="m", input=WORK)


def then_no_database(port):
    requests.post(f"http://{HOST}:{port}", WORK)
    psycopg.connect(host=HOST, port=port)


def redirected(client):
    return lambda port: client.post(f"http://{HOST}:{port}", content=WORK, follow_redirects=True)


def serve_once(answer, served):
    """Return the port of a service that does the work, stops listening, and then answers."""
    listener = socket.create_server((HOST, 0))

    def serve():
        with listener.accept()[0] as connection:
            seen = b""
            while WORK.encode() not in seen and (data := connection.recv(65536)):
                seen += data
            served.append(seen)
            listener.close()
            connection.sendall(ANSWERS[answer].encode())

    threading.Thread(target=serve, daemon=True).start()
    return listener.getsockname()[1]


@pytest.mark.parametrize(
    ("call", "answer"),
    [
        pytest.param(retried_by_openai, "none", id="a client's own retry"),
        pytest.param(redirected(httpx), "redirect", id="a redirect in httpx"),
        pytest.param(redirected(httpx2), "redirect", id="a redirect in httpx2"),
        pytest.param(then_no_database, "success", id="a later connect"),
    ],
)
def test_a_refusal_after_a_request_that_was_served_makes_a_dead_letter(
    db, database, monkeypatch, call, answer
):
    monkeypatch.setenv("no_proxy", HOST)
    db.execute("""select rdq.create_queue('work', '{"ambiguous_attempts": 1}')""")
    served, handlers = [], Handlers()
    port = serve_once(answer, served)
    handlers.handler("call")(lambda task: call(port))
    submit(db, "work", "call", {})

    with Runner(database, queues=["work"], handlers=handlers):
        Clock(db).step(timedelta(0))

    query = "select status, dead_reason, last_error_class, attempt_count from rdq.tasks"
    assert db.execute(query).fetchall() == [("DEAD", "AMBIGUOUS", "TRANSIENT", 1)]
    assert len(served) == 1
