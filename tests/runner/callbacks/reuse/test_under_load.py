"""Receivers that hang up between requests fail no attempt, as with a new connection for each."""

import os
import shutil
import signal
import subprocess
from collections import Counter
from contextlib import contextmanager

import pytest

from rdq_runner.callbacks import pool
from tests.runner.callbacks.egress.conftest import _reserved_port
from tests.runner.callbacks.reuse.conftest import LONG, SERVER
from tests.runner.callbacks.reuse.keepers import fickle
from tests.support.waiting import FULL, wait_until

ROUNDS = 30 if FULL else 3
TASKS = 40


@pytest.fixture(autouse=True)
def unwary(patient, monkeypatch):
    """With a pause, only a receiver's first hang-up would meet a request."""
    monkeypatch.setattr(pool, "PAUSE_SECONDS", 0.0)
    monkeypatch.setattr(pool, "LONG_PAUSE_SECONDS", 0.0)


def submit(db):
    """Every fifth task must not be repeated."""
    db.execute(
        "select rdq.submit('q', 'hook', 'x', max_attempts => case when mod(n, 5) = 0 then 1 end)"
        " from generate_series(1, %s) n",
        [TASKS],
    )


def wait_for_all(db):
    wait_until(lambda: not db.execute("select from rdq.due union select from rdq.lease").rowcount)


def check(db, arrivals):
    """Check the history against what has arrived, and return how many tasks were sent twice."""
    attempts = db.execute(
        "select t.id::text, t.max_attempts, a.outcome, a.message, a.detail ? 'resent' is true"
        " from rdq.task t join rdq.attempt a on a.task_id = t.id where a.outcome <> 'RELEASED'"
    ).fetchall()
    for task_id, max_attempts, outcome, message, is_resent in attempts:
        assert outcome == "SUCCEEDED", message
        assert 1 <= arrivals[task_id] <= 1 + is_resent
        assert not (is_resent and max_attempts == 1)
    assert len(attempts) == len(arrivals) >= TASKS
    return sum(is_resent for *_, is_resent in attempts)


def test_hang_ups_at_generated_moments_fail_no_attempt(db, queue, start, keep):
    receiver = keep(fickle(seed=1))
    queue.set_endpoint(receiver.url, timeout=LONG)
    start(concurrency=4)
    for _ in range(ROUNDS):
        submit(db)
        wait_for_all(db)
    assert check(db, receiver.arrivals) > 0


@contextmanager
def nginx(folder):
    """Provide the URL and the master process of an nginx that logs into the file ``arrivals``."""
    if not (program := shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")):
        pytest.skip("nginx is not installed")
    SERVER.private_key_and_cert_chain_pem.write_to_path(folder / "server.pem")
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    with _reserved_port() as port:
        (folder / "nginx.conf").write_text(f"""
            daemon off; pid pid; error_log errors notice; events {{}}
            http {{
                {"".join(f"{kind}_temp_path {kind};" for kind in kinds)}
                log_format keys '$http_idempotency_key $connection'; access_log arrivals keys;
                ssl_certificate server.pem; ssl_certificate_key server.pem;
                ssl_protocols TLSv1.3;
                server {{ listen 127.0.0.1:{port} ssl; return 204; }}
            }}""")
        command = [program, "-p", folder, "-e", "stderr", "-c", "nginx.conf"]
        with subprocess.Popen(command) as master:
            try:
                wait_until((folder / "pid").exists)
                yield f"https://127.0.0.1:{port}/", master
            finally:
                master.terminate()


def test_an_nginx_that_reloads_fails_no_attempt(db, queue, start, tmp_path):
    def reloads():
        return (tmp_path / "errors").read_text().count("gracefully shutting down")

    def keep_busy():
        if not db.execute("select from rdq.due").rowcount:
            submit(db)

    with nginx(tmp_path) as (url, master):
        queue.set_endpoint(url, timeout=LONG)
        start(concurrency=4)
        submit(db)
        wait_for_all(db)
        for done in range(ROUNDS):
            master.send_signal(signal.SIGHUP)
            wait_until(lambda done=done: keep_busy() or reloads() > done)
        wait_for_all(db)
    words = (tmp_path / "arrivals").read_text().split()
    keys, connections = words[::2], words[1::2]
    check(db, Counter(keys))
    assert len(set(connections)) < len(keys) / 2
