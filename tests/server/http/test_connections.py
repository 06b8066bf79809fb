"""Clients that are slow, stuck or lying; and how the server starts, listens and ends."""

import http.client
import select
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import trustme

from rdq_runner.text.extras import install_command
from tests.support.servers import Api, Site, problem
from tests.support.waiting import wait_until

CHUNKED = "Transfer-Encoding: chunked"
MIB = 2**20


@pytest.fixture(scope="module")
def impatient(site: Site) -> Iterator[Api]:
    with site.serve("--client-timeout", "3") as running:
        yield running


def begin(api: Api, headers: str, token: str = "", limit: int = 20_000) -> socket.socket:
    queue = api.site.queue(max_payload_bytes=limit)
    token = token or api.site.token(api.site.role("producer"))
    connection = api.connect()
    connection.sendall(
        f"POST /v1/queues/{queue}/handlers/h/tasks HTTP/1.1\r\nHost: a\r\n"
        f"Authorization: Bearer {token}\r\n{headers}\r\n\r\n".encode()
    )
    return connection


def status(connection: socket.socket) -> int:
    with http.client.HTTPResponse(connection) as response:
        response.begin()
        response.read()
    assert response.status < 400 or response.headers["content-type"] == "application/problem+json"
    return response.status


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        ("Content-Length: 20001", 413),
        ("Content-Length: -1", 400),
        (f"Content-Length: 1\r\n{CHUNKED}", 400),
        ("Content-Length: 20001\r\nConnection: upgrade\r\nUpgrade: h2c", 413),
        pytest.param("X: " + "x" * 66_000, 431, id="huge header"),
        pytest.param(f"{CHUNKED}\r\n\r\nfffff\r\n" + "x" * 20_001, 413, id="huge chunk"),
        pytest.param(f"{CHUNKED}\r\n\r\n1\r\nx\r\n0\r\nRdq-Delay: never", 201, id="trailer"),
    ],
)
def test_the_framing_of_a_request_is_not_trusted(api: Api, headers: str, expected: int) -> None:
    assert status(begin(api, headers)) == expected


@pytest.mark.parametrize(("hosts", "expected"), [("", 200), ("Host: a\r\nHost: b\r\n", 400)])
def test_a_request_may_name_no_host_but_not_two(api: Api, hosts: str, expected: int) -> None:
    with api.connect() as connection:
        connection.sendall(f"GET /healthz HTTP/1.1\r\n{hosts}\r\n".encode())
        assert status(connection) == expected


@pytest.mark.parametrize("header", [CHUNKED, "Content-Length: 999999999"])
def test_a_stranger_is_refused_before_a_large_body(api: Api, header: str) -> None:
    assert status(begin(api, header, "rdq_0_0")) == 401


def test_slow_headers_and_slow_bodies_are_ended(impatient: Api) -> None:
    silent, short = impatient.connect(), begin(impatient, "Content-Length: 5")
    dripping = begin(impatient, "Content-Length: 0")
    assert status(dripping) == 201
    dripping.sendall(b"GET /healthz HTTP/1.1\r\nX: ")
    wait_until(lambda: select.select([dripping], [], [], 0)[0] or not dripping.send(b"x"))
    assert [status(each) for each in (silent, short, dripping)] == [408] * 3


def test_a_client_that_does_not_read_is_dropped(site: Site, tmp_path: Path) -> None:
    token, path = site.token(site.role("producer")), str(tmp_path / "s")
    body = f'{{"{"x" * 900}": 1}}\n' * 1000  # each is answered with a long problem
    with (
        site.serve("--client-timeout", "5", "--listen", f"unix:{path}"),
        socket.socket(socket.AF_UNIX) as stuck,
    ):
        stuck.connect(path)
        stuck.sendall(
            f"POST /v1/queues/{site.queue()}/tasks?atomic=false HTTP/1.1\r\n"
            f"Authorization: Bearer {token}\r\nContent-Type: application/x-ndjson\r\n"
            f"Content-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        (poll := select.poll()).register(stuck, select.POLLHUP)
        assert poll.poll(30_000)


def test_bodies_in_flight_have_a_bound_and_half_a_body_is_no_task(site: Site, api: Api) -> None:
    tokens = [site.token(site.role("producer")) for _ in range(3)]
    before = site.value("select count(*) from rdq.task")

    def upload(token: str, missing: int) -> socket.socket:
        connection = begin(api, f"Content-Length: {8 * MIB + missing}", token, 9 * MIB)
        connection.sendall(bytes(8 * MIB))
        return connection

    hogs = [upload(token, 1) for token in tokens[:2] * 4]
    wait_until(lambda: api.metric("rdq_server_body_bytes") == 64 * MIB)
    assert [status(upload(token, 0)) for token in tokens[1:]] == [429, 503]
    assert status(begin(api, "Content-Length: 0")) == 201
    for hog in hogs:
        hog.close()
    wait_until(lambda: api.metric("rdq_server_body_bytes") == 0)
    assert status(upload(tokens[0], 0)) == 201
    assert site.value("select count(*) from rdq.task") == before + 2


def test_it_ticks_survives_a_kill_and_drains_at_the_end(site: Site) -> None:
    late = "select rdq.submit(%s, 'h', '', give_up_at => now() + interval '0.3 s')"
    task_id = site.value(late, site.queue())
    with site.serve("--upkeep") as api:
        wait_until(lambda: site.value("select count(*) from rdq.dead where task_id = %s", task_id))
        api.kill()
        api.start()
        idle, busy = api.connect(), begin(api, "Content-Length: 1\r\nExpect: 100-continue")
        assert b"100 Continue" in busy.recv(100)
        api.process.terminate()
        assert idle.recv(1) == b""
        busy.sendall(b"x")
        assert status(busy) == 201
        assert api.process.wait(30) == 0
        assert '"error"' not in api.log


def test_tls_cors_proxies_and_read_only_are_there_if_asked(
    site: Site, api: Api, tmp_path: Path
) -> None:
    pem, origin = str(tmp_path / "pem"), "https://a.example"
    trustme.CA().issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    headers = {"Origin": origin, "X-Forwarded-For": "192.0.2.7"}
    api.client().put("/v1/me", headers=headers)
    options = ["--tls-cert", pem, "--tls-key", pem, "--cors-origin", origin]
    env = {"RDQ_SERVER_READ_ONLY": "1", "RDQ_SERVER_TRUSTED_PROXIES": "127.0.0.0/8"}
    with site.serve(*options, env=env) as other:
        assert other.url.startswith("https://")
        client = other.client("producer")
        assert client.get("/v1/me").json()["read_only"]
        response = client.post(f"/v1/queues/{site.queue()}/handlers/h/tasks", headers=headers)
        assert problem(response, 403)["code"] == "read_only"
        assert response.headers["access-control-allow-origin"] == origin
        wait_until(lambda: "192.0.2.7" in other.log and '"status": 405' in api.log)
    assert "192.0.2.7" not in api.log


def test_without_the_extra_the_command_says_what_to_install() -> None:
    code = (
        "import sys; sys.modules.update(starlette=None, msgspec=None); import rdq_server.__main__"
    )
    ended = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert ended.returncode == 1
    assert ended.stderr.endswith(f"starlette: run {install_command('server')}\n")


def test_an_offer_of_http_2_is_ignored_and_the_body_stays_a_body(site: Site, api: Api) -> None:
    client, path = api.client("producer"), f"/v1/queues/{site.queue()}/handlers/h/tasks"
    body = b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n"
    for content in (body, iter([body])):
        offer = {"Connection": "Upgrade, HTTP2-Settings", "Upgrade": "h2c"}
        task_id = client.post(path, content=content, headers=offer).json()["task_id"]
        assert site.value("select payload from rdq.payload(%s)", task_id) == body


def test_a_head_request_is_answered_although_no_body_follows(api: Api) -> None:
    client = api.client()
    assert [client.head(path).status_code for path in ("/healthz", "/v1/nothing")] == [200, 404]
