"""Lets real libraries, a real receiver and each SDK fail on the marks."""

import json
import os
import socket
import subprocess
import sys
import threading
from contextlib import ExitStack, contextmanager
from urllib.parse import quote

import fastapi
import httpx
import pytest
import uvicorn
from psycopg.conninfo import conninfo_to_dict
from psycopg.types.json import Jsonb

from tests.sdks import failing_servers, test_outage_errors
from tests.sdks.support import jdbc_url, pg_variables
from tests.secrets import marks, shop
from tests.secrets.marks import HIDDEN, PAYLOADS, PLAIN
from tests.secrets.things import HANDLER
from tests.support.commands import ROOT
from tests.support.runners import RunnerProcess
from tests.support.waiting import LONGEST_SECONDS, wait_until

START_SECONDS = 300
TABLES = """
create table charges (card text, email text, token text, name text, cents integer not null);
create table customers (email text primary key);
create schema jobs;
grant usage on schema jobs to public;
grant insert on charges to public"""
SQL_HANDLER = """
create function jobs.{}(
  "order" text = '', card text = '', email text = '', token text = '', name text = ''
) returns void language sql as 'insert into public.charges values (card, email, token, name)'"""
DJANGO = """
INSTALLED_APPS = ["rdq_runner.django"]
ROOT_URLCONF = "tests.secrets.django_shop"
TASKS = {{"default": {{"BACKEND": "rdq_runner.django.Backend", "QUEUES": []}}}}
DATABASES = {{"default": {{
    "ENGINE": "django.db.backends.postgresql", "NAME": {dbname!r}, "OPTIONS": {options!r}
}}}}"""
# Each one's clients for HTTP and for PostgreSQL.
SDKS = {
    test_outage_errors.go: ("http", "pgx"),
    test_outage_errors.java: ("spring", "jdbc"),
    test_outage_errors.typescript: ("axios", "pg"),
}


def fail_everywhere(site, folders):
    """Let each client fail, and return what each process has printed or served as metrics."""
    site.db.execute(TABLES)
    for name in "sql", HANDLER:  # the second is for guards and rehearsals
        site.db.execute(SQL_HANDLER.format(name))
    with _bank() as bank, failing_servers.refusing() as port:
        away = f"127.0.0.1:{port}"
        printed = _python(site, bank, away) | {"django": _django(site)}
        for build, clients in SDKS.items():
            printed[build.__name__] = _sdk(site, build(folders), *clients, bank, away)
    notices = []
    site.db.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    for queue in PAYLOADS:
        _submit(site, queue, "sql")
        site.db.execute("call rdq.work(array[%s], 'jobs')", [queue])
    return printed | {"rdq.work": str(notices)}


def _submit(site, queue, handler, **more):
    """Submit a task that will die, and one that may be retried."""
    submit = "select rdq.submit(%s, %s, %s, max_attempts => %s, lane => %s)"
    for attempts in 1, None:
        payload = Jsonb(PLAIN | PAYLOADS[queue] | more)
        site.value(submit, queue, handler, payload, attempts, marks.LANE)


def _wait_for_attempts(site, process, output):
    untried = """
        select count(*) from rdq.task t
        where queue = any (%s) and not exists (select from rdq.attempt where task_id = t.id)"""

    def has_tried_all():
        assert process.poll() is None, output()
        return not site.value(untried, list(PAYLOADS))

    wait_until(has_tried_all, START_SECONDS)


@contextmanager
def _bank():
    """Run a FastAPI application, whose 422 quotes what it refuses. Yield its host and port."""
    app = fastapi.FastAPI()

    @app.post("/charges/{_}")
    def charge(charge: shop.Charge): ...

    @app.get("/charges/{_}", status_code=503)
    def look(): ...

    @app.post("/customers")
    def register(email: int, card: bool, name: int): ...

    server = uvicorn.Server(uvicorn.Config(app, log_config=None, access_log=False, ws="none"))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=server.run, args=[[listener]])
        thread.start()
        try:
            yield f"127.0.0.1:{listener.getsockname()[1]}"
        finally:
            server.should_exit = True
            thread.join()


def _python(site, bank, away):
    endpoints = {"receiver": bank, "absent-receiver": away}
    for queue in PAYLOADS:
        for handler, host in endpoints.items():
            url = "http://{}/charges/{path}?code={code}".format(host, **marks.ENDPOINTS[queue])
            site.value("select rdq.set_endpoint(%s, %s, %s)", queue, handler, url)
        for handler in (*shop.handlers, *endpoints):
            _submit(site, queue, handler)
    options = ["--handlers", "tests.secrets.watched_shop", "--queue", marks.OPEN]
    options += ["--allow-destination", "127.0.0.1", "--metrics-port", "0"]
    with ExitStack() as stack:
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        for name, value in {"DSN": site.dsn, "BANK": bank, "AWAY": away}.items():
            patch.setenv(f"SHOP_{name}", value)
        runner = stack.enter_context(RunnerProcess(site.dsn, site.folder, *options, queue=HIDDEN))
        _wait_for_attempts(site, runner.process, lambda: runner.output)
        lines = (line for line in runner.output.splitlines() if "metrics are served" in line)
        metrics = scrape(json.loads(next(lines))["port"])
        runner.stop()
    return {"runner": runner.output, "runner's metrics": metrics}


def scrape(port):
    """Return the metrics that a runner or an exporter serves."""
    url = f"http://127.0.0.1:{port}/metrics"
    return httpx.get(url, trust_env=False, timeout=LONGEST_SECONDS).raise_for_status().text


def _django(site):
    options = conninfo_to_dict(site.dsn)
    settings = DJANGO.format(dbname=options.pop("dbname"), options=options)
    (site.folder / "shop_settings.py").write_text(settings)
    _submit(site, HIDDEN, "tests.secrets.django_shop.charge")
    command = [sys.executable, "-m", "django", "rdq", "run", "--queue", HIDDEN]
    env = {"DJANGO_SETTINGS_MODULE": "shop_settings", "PYTHONPATH": str(site.folder)}
    return _work(site, command, env, "state=FAILED")


def _sdk(site, command, http, database, bank, away):
    values = PAYLOADS[HIDDEN]
    query = "&".join(f"{name}={quote(value)}" for name, value in values.items())
    row = ", ".join(f"'{value}'" for value in values.values())
    with pg_variables(site.dsn) as variables:
        own = {"PGPASSWORD": ""} | {name: quote(part, "") for name, part in variables.items()}
        dsn = "postgresql://{PGUSER}:{PGPASSWORD}@{PGHOST}:{PGPORT}/{PGDATABASE}".format_map(own)
        for client, url, sql in (
            (http, f"http://{away}/charges?signature={marks.LINK}", ""),
            ("rdq" if http != "spring" else http, f"http://{bank}/customers?{query}", ""),
            (database, dsn, f"insert into charges values ({row})"),
            (database, dsn, f"select '{values['name']} {values['card']}'::integer"),
        ):
            call = {"client": client, "url": url, "sql": sql, "seconds": START_SECONDS}
            site.value("select rdq.submit(%s, 'call', %s, max_attempts => 1)", HIDDEN, Jsonb(call))
        env = variables | {"JDBC_URL": jdbc_url(variables), "NO_PROXY": "*", "no_proxy": "*"}
        return _work(site, command, env, "dead letter")


def _work(site, command, env, last_words):
    """Run a worker until it has tried all tasks, and has logged a death. Return its output."""
    log = site.folder / "worker.log"
    with log.open("w") as output:
        worker = subprocess.Popen(
            command, cwd=ROOT, env=os.environ | env, stdout=output, stderr=output
        )
    try:
        _wait_for_attempts(site, worker, log.read_text)
        wait_until(lambda: last_words in log.read_text())
    finally:
        worker.kill()
        worker.wait()
    return log.read_text()
