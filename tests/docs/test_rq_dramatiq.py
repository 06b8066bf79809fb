"""The snippets for RQ and Dramatiq, with their real workers on a real Redis."""

import json
import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import psycopg
import pytest
from redis import from_url
from rq import Queue

from rdq_runner.producers import outages
from tests.docs.test_shell import Shell
from tests.support import absences
from tests.support.commands import ROOT
from tests.support.documents import blocks, paste, statements
from tests.support.projects import environment
from tests.support.waiting import LONGEST_SECONDS, wait_until
from tools.brokers.redis import Redis

PAGE = "docs/guides/rq-dramatiq.md"
CHARGE = """
def charge(order, currency):
    with open("calls", "a") as calls:
        print(order, currency, file=calls)
    if currency != "EUR":
        raise ValueError("unknown currency")
"""
JOBS = {
    "RQ": """
import redis, rq
def send():
    queue = rq.Queue(connection=redis.from_url(URL))
    queue.enqueue(charge, 42, currency="euro", retry=rq.Retry(max=1))
""",
    "Dramatiq": """
import dramatiq.brokers.redis
dramatiq.set_broker(dramatiq.brokers.redis.RedisBroker(url=URL))
charge = dramatiq.actor(charge, max_retries=1, min_backoff=1)
def send():
    charge.send(42, currency="euro")
""",
}


@contextmanager
def given_up(library, jobs, count, database, db, tmp_path):
    """Let the guide's worker give up on so many jobs, and yield a shell."""
    shell = Shell(database, tmp_path)
    paste(database, statements(PAGE))
    (tmp_path / "dead_jobs.py").write_text(blocks(PAGE, "python", library)[0])
    [start] = re.findall(f"{library}'s workers with `(.*?)`", (ROOT / PAGE).read_text())
    program, *arguments = start.split()
    with Redis() as redis:
        arguments += ["--url", redis.url] if library == "RQ" else ["--processes", "1"]
        (tmp_path / "jobs.py").write_text(f"URL = {redis.url!r}{jobs}")
        shell.type("python -c 'import jobs; jobs.send()'")
        command = [Path(sys.executable).with_name(program), *arguments]
        with subprocess.Popen(command, cwd=tmp_path, env=environment(RDQ_DSN=database)) as worker:
            try:
                wait_until(lambda: db.execute("select from rdq.task").rowcount >= count)
            finally:
                worker.terminate()
        yield shell


@pytest.mark.parametrize("library", JOBS)
def test_a_job_that_is_given_up_is_one_dead_letter_and_runs_again(library, database, db, tmp_path):
    redrive, run = blocks(PAGE, "sh")[0].splitlines()
    with given_up(library, CHARGE + JOBS[library], 1, database, db, tmp_path) as shell:
        told = "select error_type, message from rdq.dead"
        assert db.execute(told).fetchall() == [("ValueError", "unknown currency")]
        shell.type(f"{redrive} --yes\n{run} --until-idle")
    assert db.execute("select status from rdq.tasks").fetchall() == [("SUCCEEDED",)]
    assert (tmp_path / "calls").read_text().splitlines() == ["42 euro", "42 euro", "42 EUR"]


@pytest.mark.parametrize("library", JOBS)
def test_a_mail_with_a_pdf_of_900_kb_fits_the_guides_queue(library, database, db, tmp_path):
    jobs = JOBS[library].replace("42", "base64.b64encode(bytes(900_000)).decode()")
    with given_up(library, f"\nimport base64{CHARGE}{jobs}", 1, database, db, tmp_path):
        [(payload,)] = db.execute("select payload from rdq.task")
    assert len(json.loads(payload)["args"][0]) == 1_200_000


def test_only_the_first_job_of_rq_waits_in_a_long_outage(server, database, db, monkeypatch):
    def store_as_a_new_process(patience):
        monkeypatch.setattr(outages, "_processes", {})
        monkeypatch.setattr(outages, "PATIENCE_SECONDS", patience)
        snippet["store"](connection, {}, {"class": "PERMANENT"})

    paste(database, statements(PAGE))
    monkeypatch.setenv("RDQ_DSN", database)
    monkeypatch.setitem(sys.modules, "jobs", SimpleNamespace(charge=None))
    exec(blocks(PAGE, "python", "RQ")[0], snippet := {})
    with Redis() as redis, from_url(redis.url, socket_timeout=LONGEST_SECONDS) as connection:
        with absences.down(server, db):
            for patience in (0.1, 3600):
                with pytest.raises(psycopg.OperationalError):
                    store_as_a_new_process(patience)
        store_as_a_new_process(3600)
        assert (db.execute("select from rdq.dead").rowcount, connection.keys()) == (1, [])


OUTAGE = """
import os
def notify(users):
    user = users.pop()
    if not os.path.exists("up"):
        raise ConnectionRefusedError
    open(f"notified {user}", "x").close()
"""
# Of each library's two jobs, the second cannot be finished in rdq's runner.
AWKWARD_JOBS = {
    "RQ": """
import redis, rq
async def charge(users):
    notify(users)
    return rq.Retry(max=1) if "cy" in users else None
def send():
    for users in (["ann", "bob"], ["cy", "di"]):
        rq.Queue(connection=redis.from_url(URL)).enqueue(charge, users, retry=rq.Retry(max=1))
""",
    "Dramatiq": """
import dramatiq.brokers.redis
dramatiq.set_broker(dramatiq.brokers.redis.RedisBroker(url=URL))
dramatiq.get_broker().add_middleware(dramatiq.middleware.AsyncIO())
charge = dramatiq.actor(notify, max_retries=1, min_backoff=1)
@dramatiq.actor(max_retries=0)
async def later(users):
    notify(users)
def send():
    charge.send(["ann", "bob"])
    later.send(["cy", "di"])
""",
}


@pytest.mark.parametrize("library", JOBS)
def test_an_outage_leaves_the_first_arguments_and_no_job_succeeds_undone(
    library, database, db, tmp_path
):
    with given_up(library, OUTAGE + AWKWARD_JOBS[library], 2, database, db, tmp_path) as shell:
        assert db.execute("select status from rdq.tasks").fetchall() == [("DEAD",)] * 2
        (tmp_path / "up").touch()
        db.execute("select rdq.redrive(task_id) from rdq.dead")
        shell.type(f"{blocks(PAGE, 'sh')[0].splitlines()[1]} --until-idle")
    assert (tmp_path / "notified bob").exists()
    told = "select payload, error_type from rdq.dead join rdq.task on id = task_id"
    [(payload, error)] = db.execute(told)
    assert json.loads(payload)["args"] == [["cy", "di"]]
    assert error == {"RQ": "rdq_runner.Permanent", "Dramatiq": "RuntimeError"}[library]


PAGES = """
import dramatiq.brokers.redis
from dramatiq.middleware import CurrentMessage
dramatiq.set_broker(broker := dramatiq.brokers.redis.RedisBroker(url=URL))
broker.add_middleware(CurrentMessage())
@dramatiq.actor(max_retries=1, min_backoff=1)
def bill(page):
    message = CurrentMessage.get_current_message()
    if page == 2 or not message.options.get("retries"):
        raise ValueError
    broker.enqueue(message.copy(args=(2,)))
def send():
    bill.send(1)
"""


def test_a_message_that_dramatiq_copies_from_another_is_kept_as_itself(database, db, tmp_path):
    with given_up("Dramatiq", PAGES, 1, database, db, tmp_path):
        [(payload,)] = db.execute("select payload from rdq.task")
    assert json.loads(payload)["args"] == [2]


def test_rq_keeps_the_job_with_its_own_error_if_rdq_refuses_it(database, tmp_path):
    shell = Shell(database, tmp_path)  # without the queue
    (tmp_path / "dead_jobs.py").write_text(blocks(PAGE, "python", "RQ")[0])
    with Redis() as redis:
        (tmp_path / "jobs.py").write_text(f"URL = {redis.url!r}{CHARGE}{JOBS['RQ']}")
        shell.type("python -c 'import jobs; jobs.send()'")
        start = f"worker --exception-handler dead_jobs.keep --url {redis.url}"
        command = [Path(sys.executable).with_name("rq"), *start.split()]
        with (
            from_url(redis.url, socket_timeout=LONGEST_SECONDS) as connection,
            subprocess.Popen(command, cwd=tmp_path, env=environment(RDQ_DSN=database)) as worker,
        ):
            queue = Queue(connection=connection)
            try:
                [failed] = wait_until(queue.failed_job_registry.get_job_ids)
            finally:
                worker.kill()
            assert "unknown currency" in queue.fetch_job(failed).latest_result().exc_string


def test_dramatiq_names_the_job_that_rdq_refuses(database, tmp_path):
    shell = Shell(database, tmp_path)  # without the queue
    (tmp_path / "dead_jobs.py").write_text(blocks(PAGE, "python", "Dramatiq")[0])
    command = [Path(sys.executable).with_name("dramatiq"), "dead_jobs", "--processes", "1"]
    log, variables = tmp_path / "worker.log", environment(RDQ_DSN=database)
    with Redis() as redis, log.open("w") as file:
        (tmp_path / "jobs.py").write_text(f"URL = {redis.url!r}{CHARGE}{JOBS['Dramatiq']}")
        sent = shell.type("""python -c 'import jobs; print(jobs.charge.send(1, "").message_id)'""")
        with subprocess.Popen(command, cwd=tmp_path, env=variables, stderr=file) as worker:
            try:
                wait_until(lambda: "is only in Redis" in log.read_text())
            finally:
                worker.terminate()
    assert f"job {sent.strip()} is only in Redis" in log.read_text()
