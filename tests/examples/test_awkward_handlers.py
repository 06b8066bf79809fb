"""The example workers report correctly about handlers that ``certify-worker`` cannot stage."""

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest
from psycopg.conninfo import conninfo_to_dict

from tests.examples.test_languages import RUNTIMES
from tests.support.commands import ROOT
from tests.support.queues import Queue
from tests.support.waiting import wait_until

# The text with which the handler ``fetch`` begins.
BEGINNINGS: Final = {"php": "$body = ", "python": "with opener.open(payload", "ruby": "body = Net"}
# What a worker meets after a failover, until it connects again.
READ_ONLY: Final = (
    "[o.execute('set default_transaction_read_only = on')"
    " for o in __import__('gc').get_objects() if type(o) is psycopg.Connection]; return"
)


@pytest.mark.parametrize(
    ("language", "code", "outcome"),
    [
        ("php", "exec('sleep 600 > /dev/null &'); return;", "SUCCEEDED"),
        ("php", "register_shutdown_function('sleep', 600); return;", None),
        ("python", "raise SystemExit", "FAILED"),
        pytest.param("python", READ_ONLY, "SUCCEEDED", id="python-read only"),
        ("ruby", "Thread.exit", "FAILED"),
    ],
)
def test_the_attempt_is_reported_or_else_its_lease_is_renewed(
    language: str, code: str, outcome: str | None, queue: Queue, database: str, tmp_path: Path
) -> None:
    if subprocess.run(["sh", "-c", RUNTIMES.get(language, "true")], capture_output=True).returncode:
        pytest.skip(f"this fails: {RUNTIMES[language]}")
    [example] = (ROOT / "examples" / language).glob("worker.*")
    before, after = example.read_text(encoding="utf-8").split(BEGINNINGS[language])
    (file := tmp_path / example.name).write_text(
        f"{before}{code}\n    {BEGINNINGS[language]}{after}"
    )
    env = os.environ | {"RDQ_DSN": database, "RDQ_QUEUES": "q", "RDQ_POLL_INTERVAL": "1"}
    for name, value in conninfo_to_dict(database).items():
        env[f"PG{name.replace('dbname', 'database').upper()}"] = str(value)
    queue.alter(lease="1 minute")
    queue.db.execute("select rdq.submit('q', 'fetch', '')")
    query = """
        select outcome::text from rdq.attempt union all
        select null from rdq.lease where %s and expires_at > claimed_at + interval '60.5 seconds'
    """
    command = [sys.executable if language == "python" else language, str(file)]
    with subprocess.Popen(command, env=env, start_new_session=True) as worker:
        try:
            assert wait_until(lambda: queue.db.execute(query, [not outcome]).fetchone()) == (
                outcome,
            )
        finally:
            os.killpg(worker.pid, signal.SIGKILL)
