"""``certify-worker --http`` passes the example, and fails copies of it that have one mistake."""

import asyncio
import subprocess
import sys
from pathlib import Path
from uuid import uuid4

import pytest
from psycopg.conninfo import make_conninfo

from rdq_admin.certify.over_http import HTTP_SCENARIOS
from rdq_admin.certify.suite import certify
from tests.conftest import Connection
from tests.support.commands import ROOT

EXAMPLE = ROOT / "examples/http/worker.py"


def test_the_example_passes_without_a_superuser(server: Connection, server_dsn: str) -> None:
    role = f"certifier_{uuid4().hex}"
    server.execute(f"create role {role} login createdb createrole password 'p'")
    dsn = make_conninfo(server_dsn, user=role, password="p")
    command = [sys.executable, "-m", "rdq_runner", "certify-worker", "--http", "--dsn", dsn]
    run = subprocess.run([*command, "--", sys.executable, EXAMPLE], capture_output=True, text=True)
    left = server.execute("select from pg_auth_members where member = %s::regrole", [role]).rowcount
    server.execute(f"drop role {role}")
    assert "Scenarios passed: 12 of 12." in run.stdout, run.stdout + run.stderr
    assert (run.returncode, left) == (0, 0)


@pytest.mark.parametrize(
    ("right", "wrong", "scenario", "mistake"),
    [
        ('"request_id": request_id, ', "", "lost-claim", "whose answer was lost"),
        ("continue", "reports = []; continue", "locked-task", "did not repeat a report"),
    ],
)
def test_a_wrong_worker_fails_for_the_right_reason(
    right: str, wrong: str, scenario: str, mistake: str, server_dsn: str, tmp_path: Path
) -> None:
    (worker := tmp_path / "worker.py").write_text(EXAMPLE.read_text().replace(right, wrong))
    command, chosen = [sys.executable, str(worker)], [HTTP_SCENARIOS[scenario]]
    for timeout in (1.5, 5, 20):  # on a busy machine, a short one may end an earlier step
        [verdict] = asyncio.run(certify(server_dsn, command, chosen, timeout, print, http=True))
        if mistake in verdict.mistake:
            break
    assert mistake in verdict.mistake
