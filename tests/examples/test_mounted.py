"""The server inside a FastAPI application and a Django project, under a real uvicorn."""

import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import httpx
import pytest

from tests.support.commands import ROOT
from tests.support.documents import blocks
from tests.support.servers import Site, problem
from tests.support.waiting import LONGEST_SECONDS, wait_until

FOLDER = ROOT / "examples/http/mounted"
MODULES = ("in_fastapi", "in_django")


@pytest.mark.parametrize("module", MODULES)
def test_a_claim_waits_for_a_task_but_does_not_delay_the_shutdown(module: str, site: Site) -> None:
    queue = site.queue()
    claim = {"queues": [queue], "runner": "w", "wait": 25}
    with socket.create_server(("127.0.0.1", 0)) as listener, ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor())
        process = subprocess.Popen(
            [sys.executable, "-m", "uvicorn", f"{module}:application", f"--fd={listener.fileno()}"],
            cwd=FOLDER,
            env=os.environ | {"RDQ_DSN": site.login_dsn},
            pass_fds=[listener.fileno()],
            stderr=subprocess.PIPE,
            text=True,
        )
        stack.callback(stack.enter_context(process).kill)
        client = httpx.Client(
            base_url=f"http://127.0.0.1:{listener.getsockname()[1]}",
            headers={"Authorization": f"Bearer {site.token(site.role('admin'))}"},
            timeout=LONGEST_SECONDS,
            trust_env=False,
        )
        stack.enter_context(client)

        def one_waits() -> bool:
            return "\nrdq_server_waiting_claims 1" in client.get("/rdq/metrics").text

        assert client.get("/").json() == {"shop": "open"}
        problem(client.get("/rdq/v1/nothing"), 404)
        answer = pool.submit(client.post, "/rdq/v1/claims", json=claim)
        wait_until(one_waits)
        created = client.post(f"/rdq/v1/queues/{queue}/handlers/h/tasks", content="x")
        [task] = answer.result().json()["tasks"]
        assert created.headers["location"] == f"/rdq/v1/tasks/{task['task_id']}"

        answer = pool.submit(client.post, "/rdq/v1/claims", json=claim)
        wait_until(one_waits)
        process.terminate()
        assert answer.result(15).json()["tasks"] == []
        _, log = process.communicate(timeout=LONGEST_SECONDS)
    assert "Application shutdown complete" in log
    assert "Traceback" not in log


def test_the_guide_shows_the_lines_of_the_example() -> None:
    [shown] = blocks("docs/guides/http.md", "python")
    assert {*shown.splitlines()} <= {*(FOLDER / "in_fastapi.py").read_text().splitlines()}
