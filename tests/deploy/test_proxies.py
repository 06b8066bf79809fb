"""The files of deploy/proxy in a real nginx and a real Caddy: TLS, a prefix, a Unix socket."""

import os
import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Final

import httpx
import pytest
import trustme

from tests.deploy.conftest import DEPLOY
from tests.support.servers import Api, Site, problem
from tests.support.waiting import LONGEST_SECONDS, wait_until

WAITING: Final = "rdq_server_waiting_claims"


def nginx(port: int, folder: Path) -> tuple[str, list[str]]:
    """Return a whole configuration around our file, and the arguments that run it."""
    ours = (DEPLOY / "proxy/nginx.conf").read_text().replace("443", f"127.0.0.1:{port}")
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = "".join(f"{kind}_temp_path {kind};" for kind in kinds)
    main = "daemon off; master_process off; pid pid; events {}"
    arguments = ["-p", str(folder), "-e", "stderr", "-c", "config"]
    return f"{main} http {{ access_log off; {paths}\n{ours} }}", arguments


def caddy(port: int, folder: Path) -> tuple[str, list[str]]:
    """Do the same for Caddy."""
    ours = (DEPLOY / "proxy/Caddyfile").read_text()
    ours = ours.replace("ops.example.org {", f"localhost:{port} {{\nbind 127.0.0.1")
    arguments = ["run", "--adapter", "caddyfile", "--config", str(folder / "config")]
    return f"{{\nadmin off\nauto_https off\n}}\n{ours}", arguments


@pytest.fixture(scope="module")
def api(site: Site) -> Iterator[Api]:
    with site.serve("--listen", f"unix:{site.folder}/http.sock", "--prefix", "/rdq") as running:
        yield running


@pytest.fixture(scope="module", params=[nginx, caddy])
def client(request: pytest.FixtureRequest, api: Api, site: Site) -> Iterator[httpx.Client]:
    """An admin in front of the proxy."""
    name, folder = request.param.__name__, site.folder
    if not (program := shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")):
        pytest.skip(f"{name} is not installed")
    authority = trustme.CA()
    certificate = authority.issue_cert("localhost")
    certificate.cert_chain_pems[0].write_to_path(folder / "chain.pem")
    certificate.private_key_pem.write_to_path(folder / "key.pem")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    config, arguments = request.param(port, folder)
    for path in ("/etc/ssl/rdq", "/run/rdq-server"):
        config = config.replace(path, str(folder))
    (folder / "config").write_text(config)
    client = httpx.Client(
        base_url=f"https://localhost:{port}/rdq",
        headers=api.client("admin").headers,
        verify=ssl.create_default_context(cadata=authority.cert_pem.bytes().decode()),
        timeout=LONGEST_SECONDS,
        trust_env=False,
    )

    def answers() -> bool:
        with suppress(httpx.ConnectError):
            return client.get("/healthz").is_success
        return False

    with client, subprocess.Popen([program, *arguments], env={"HOME": str(folder)}) as proxy:
        try:
            wait_until(answers)
            yield client
        finally:
            proxy.kill()


def test_links_have_the_prefix_and_headers_arrive(client: httpx.Client, api: Api) -> None:
    headers = {"Rdq-Forward-tenant_id": "7", "X-Forwarded-For": "192.0.2.1"}
    created = client.post(f"/v1/queues/{api.site.queue()}/handlers/h/tasks", headers=headers)
    task_id = created.json()["task_id"]
    assert created.headers["location"] == f"/rdq/v1/tasks/{task_id}"
    stored = api.site.value("select headers from rdq.task where id = %s", task_id)
    assert stored == {"tenant_id": "7"}
    assert client.get("/openapi.json").json()["servers"] == [{"url": "/rdq"}]
    assert "192.0.2.1" not in api.log


def test_the_metrics_cannot_be_reached_from_outside(client: httpx.Client) -> None:
    for path in ("/metrics", "/v1/metrics", "/%6detrics", "/metrics%0a", "/rdq/metrics", "/readyz"):
        assert client.get(path).status_code == 404, path


def test_a_submit_that_lacks_the_prefix_does_not_seem_to_succeed(client: httpx.Client) -> None:
    assert client.post(client.base_url.join("/v1/queues/q/tasks")).status_code == 404


def test_a_large_body_is_judged_by_the_server(client: httpx.Client, site: Site) -> None:
    path = f"/v1/queues/{site.queue(max_payload_bytes=2**21)}/handlers/h/tasks"
    assert client.post(path, content=bytes(2**21)).status_code == 201
    assert client.post(path, content=iter([bytes(2**20)] * 2)).status_code == 201
    assert problem(client.post(path, content=bytes(2**21 + 1)), 413)["code"] == "RD006"


def test_a_claim_waits_for_a_task(client: httpx.Client, api: Api) -> None:
    queue = api.site.queue()
    claim = {"queues": [queue], "runner": "w", "wait": 25}
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(client.post, "/v1/claims", json=claim)
        wait_until(lambda: api.metric(WAITING) == 1)
        api.site.value("select rdq.submit(%s, 'h', 'x')", queue)
        assert len(answer.result().json()["tasks"]) == 1


def test_a_claim_ends_when_its_worker_goes(client: httpx.Client, api: Api) -> None:
    claim = f'{{"queues": ["{api.site.queue()}"], "runner": "w", "wait": 25}}'
    token, url = client.headers["authorization"], f"{client.base_url}v1/claims"
    headers = ["-H", f"Authorization: {token}", "-H", "Content-Type: application/json"]
    with subprocess.Popen(["curl", "-sk", "--noproxy", "*", *headers, "-d", claim, url]) as worker:
        wait_until(lambda: api.metric(WAITING) == 1)
        worker.kill()
    wait_until(lambda: api.metric(WAITING) == 0, 15)


def test_events_arrive_while_their_stream_is_open(client: httpx.Client, site: Site) -> None:
    queue = site.queue()
    for _ in range(3):
        site.value("select rdq.cancel(rdq.submit(%s, 'h', 'x'), 'test')", queue)
    start = """select run_id from rdq.start_run('redrive',
        jsonb_build_object('queue', %s::text, 'dead_reason', 'CANCELLED'),
        '{"per_second": 0.001, "slow_start": false}')"""
    path = f"/v1/runs/{site.value(start, queue)}"
    with client.stream("GET", f"{path}/events") as stream:
        events = (line for line in stream.iter_lines() if line.startswith("data:"))
        assert "PAUSED" not in next(events)
        client.post(f"{path}/pause", json={"reason": "test"}).raise_for_status()
        assert any("PAUSED" in event for event in events)


def test_the_console_knows_its_public_address(client: httpx.Client) -> None:
    page = client.get("/", follow_redirects=True)
    assert page.url.path == "/rdq/sign-in"
    own = str(client.base_url).removesuffix("/rdq/")
    assert client.post("/sign-out", headers={"Origin": own}).status_code < 400
    assert client.post("/sign-out", headers={"Origin": "https://example.org"}).status_code == 403
