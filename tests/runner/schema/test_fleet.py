"""Every kind of client of the last release works through an upgrade, and starts after it.

A task's payload is a URL of the `Receiver`, whose path says how that answers. The handlers in
fleet/ count their attempts in the task's checkpoint, and send the count along.
"""

import os
import re
import subprocess
import sys
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from tests.brokers.intakes import Intake
from tests.brokers.test_redis import Driver
from tests.runner.schema.load import Client
from tests.runner.schema.releases import CURRENT_VERSION, LATEST
from tests.runner.schema.sdk_workers import PROGRAMS, build_all
from tests.runner.schema.test_under_load import PATIENCE, PHASE_SECONDS, old_site  # noqa: F401
from tests.runner.schema.ways import execute
from tests.sdks.support import jdbc_url, pg_variables, run
from tests.support.invariants import assert_conserved
from tests.support.runners import RunnerProcess
from tests.support.servers import PASSWORD
from tests.support.waiting import FULL, PATIENT_FUNCTIONS, wait_until
from tools.brokers.redis import Redis
from tools.template import acting_as_owner

WITH_CHECKPOINTS = ("python", "go", "java", "typescript", "http")
# The statuses of the first calls of a task. Each is one attempt.
ANSWERS = {"works": [200], "flaky": [503, 200], "dies": [422], "held": [503, 200]}
SETUP = """
select rdq.create_queue(name, '{"backoff_base": "10 ms", "lease": "30 seconds"}')
from unnest('{python,go,java,typescript,http,callback,redis}'::text[]) name;
select rdq.create_queue('sql', '{"max_attempts": 2, "backoff_base": "10 ms"}');
select rdq.create_queue(
  'outage', '{"max_attempts": 2, "backoff_base": "10 ms", "recover": {"every": "1 second"}}');
create schema jobs;
create table jobs.booked (url text);
create function jobs.call(url text) returns void language sql as $$
  insert into jobs.booked values (url);
  select 1 / (url not like '%/dies/%')::integer;
$$;
grant usage on schema jobs to public;
grant insert on jobs.booked to public;
"""
ENDS = """
select convert_from(t.payload, 'UTF8'), s.status, count(*) filter (where a.outcome <> 'RELEASED')
from rdq.task t
join rdq.tasks s on s.task_id = t.id
join rdq.attempt a on a.task_id = t.id
where t.queue = %s and t.handler = 'call'
group by t.id, s.status"""
LIVE = """
select from (select task_id from rdq.due union all select task_id from rdq.lease) l
join rdq.task t on t.id = l.task_id
where convert_from(t.payload, 'UTF8') ~ %s"""
LETTERS = """
select t.payload, s.status from rdq.task t join rdq.tasks s on s.task_id = t.id
where t.queue = 'redis'"""
IS_PLANNED = re.compile(
    '"level": "info"| INFO |irst failure of its kind|is a dead letter|--dsn contains a password'
)


class Receiver(ThreadingHTTPServer):
    """Until `upgraded` is set, it answers no call of "held", and fails those of "down"."""

    request_queue_size = 100

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Call)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.upgraded = threading.Event()
        self.checkpoints, self.statuses = defaultdict(list), defaultdict(list)

    def answer(self, target):
        url, _, checkpoint = target.partition("?")
        kind, statuses = url.split("/")[-2], self.statuses[url]
        self.checkpoints[url].append(checkpoint)
        if kind == "held":
            self.upgraded.wait()
        if kind == "down":
            statuses.append(200 if self.upgraded.is_set() else 503)
        else:
            statuses.append([*ANSWERS[kind][len(statuses) :], 410][0])
        return statuses[-1]


class Call(BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond(self.server.url + self.path)

    def do_POST(self):
        self.respond(self.rfile.read(int(self.headers["Content-Length"])).decode())

    def respond(self, target):
        self.send_response(self.server.answer(target))
        self.send_header("Content-Length", "0")
        self.send_header("Connection", "close")
        self.end_headers()

    def log_message(self, *_):
        pass


class Program(RunnerProcess):
    def __init__(self, folder, command, variables):
        self._log = folder / f"{uuid4().hex}.log"
        with self._log.open("w") as log:
            env = {**os.environ, **variables}
            self.process = subprocess.Popen(command, env=env, stdout=log, stderr=log)


class Fleet:
    """The clients of a release, whose roles have only what they need. Gauges need "viewer"."""

    def __init__(self, site, release, sdks, receiver, stream):
        self.site, self.release, self.sdks = site, release, sdks
        self.receiver, self.stream = receiver, stream
        self.urls, self.letters = defaultdict(list), []

    def dsn(self, *capabilities, queues=("*",)):
        role = self.site.role(*capabilities, queues=queues)
        return make_conninfo(self.site.dsn, user=role, password=PASSWORD)

    @contextmanager
    def running(self):
        """Start all clients. At the end, they must still run, stop well, and have no complaint."""
        site, old = self.site, self.release
        with ExitStack() as stack:
            enter = stack.enter_context
            runner = RunnerProcess(
                self.dsn("worker", "viewer", queues=["python", "callback", "outage"]),
                site.folder,
                *("--handlers", "shop", "--queue", "callback", "--queue", "outage"),
                *("--allow-destination", "127.0.0.1", "--metrics-port", "0"),
                queue="python",
                checkout=old.folder,
                path=PROGRAMS,
            )
            source = {**self.stream.settings, "window": "1 second"}
            source["environment"] = {**source["environment"], **old.environment}
            dsn = self.dsn("worker", "viewer", queues=["redis"])
            self.clients = clients = {
                "python": enter(runner),
                "redis": enter(Intake(dsn, site.folder, {"redis": source}, is_forked=False)),
            }
            for name, command in self.sdks.items():
                variables = enter(pg_variables(self.dsn("worker", queues=[name])))
                words = [*command, jdbc_url(variables)]
                clients[name] = enter(Program(site.folder, words, variables))
            self.api = api = enter(site.serve("--upkeep", env=old.environment))
            token = site.token(site.role("worker", queues=["http"]))
            words = [sys.executable, PROGRAMS / "over_http.py", api.url, token]
            clients["http"] = enter(Program(site.folder, words, {}))
            self.over_http = api.client("producer")
            self.producer = enter(psycopg.connect(self.dsn("producer"), autocommit=True))
            dsn = self.dsn("worker", queues=["sql"])
            sql = enter(closing(psycopg.connect(dsn, autocommit=True)))
            # A single call lasts through the upgrade.
            call = "call rdq.work('{sql}', 'jobs', '1 hour')"
            self.procedure = enter(ThreadPoolExecutor()).submit(sql.execute, call)
            stack.callback(site.value, "select pg_terminate_backend(%s)", sql.info.backend_pid)
            stack.callback(lambda: print(api.log, *(c.output for c in clients.values())))

            yield

            self.assert_alive()
            codes = {name: client.stop() for name, client in clients.items()}
            assert codes == dict.fromkeys(clients, 0) | {"java": 143, "http": -15}
            assert api.stop() == 0
            log = "".join([api.log, *(client.output for client in clients.values())])
            assert [line for line in log.splitlines() if not IS_PLANNED.search(line)] == []

    def assert_alive(self):
        assert not self.procedure.done(), self.procedure.exception()
        for client in self.clients.values():
            assert client.process.poll() is None, client.output

    def wait_until(self, predicate):
        wait_until(lambda: self.assert_alive() or predicate(), PHASE_SECONDS)

    def submit(self, queue, kind, handler="call"):
        self.urls[queue].append(url := f"{self.receiver.url}/{kind}/{uuid4().hex}")
        if queue == "http":
            assert [self.post(url), self.post(url)] == ["new", "known"]
        else:
            payload = "jsonb_build_object('url', %s::text)" if queue == "sql" else "%s::text"
            self.producer.execute(f"select rdq.submit(%s, %s, {payload})", [queue, handler, url])
        return url

    def post(self, url):
        key = {"Idempotency-Key": f'"{url}"'}
        path = "/v1/queues/http/handlers/call/tasks"
        response = self.over_http.post(path, content=url, headers=key)
        return response.raise_for_status().json()["outcome"]

    def take_a_turn(self, db, _turn=None):
        """Give each client some work, and wait until the work has ended."""
        for kind in ("works", "flaky", "dies"):
            for queue in (*WITH_CHECKPOINTS, "callback", "sql"):
                self.submit(queue, kind)
        self.letters.append(uuid4().hex.encode())
        self.stream.dead_letter([self.stream.message(self.letters[-1])])
        self.wait_until(lambda: not db.execute(LIVE, ["/(works|flaky|dies)/"]).rowcount)
        self.wait_until(lambda: not self.stream.pending())

    def read_metrics(self):
        """Not during the upgrade: that locks the views, and a scrape does not wait for long."""
        for name in ("python", "redis"):
            port = self.clients[name].line("metrics are served")["port"]
            with urlopen(f"http://127.0.0.1:{port}/metrics") as page:
                assert re.search(f'rdq_queue_due{{.*queue="{name}"', page.read().decode())
        self.over_http.get("/metrics").raise_for_status()


@pytest.fixture(scope="module")
def template(templates, release_of):
    steps = [SETUP] if FULL else [SETUP, PATIENT_FUNCTIONS]
    return templates.after(
        release_of(LATEST).install, *(partial(execute, statements=s) for s in steps)
    )


@pytest.fixture
def fleet(old_site, release_of, tmp_path):  # noqa: F811
    sdks = build_all(LATEST, tmp_path)
    with Receiver() as receiver, Redis() as redis:
        threading.Thread(target=receiver.serve_forever).start()
        for queue in ("callback", "outage"):
            old_site.value("select rdq.set_endpoint(%s, 'call', %s)", queue, receiver.url)
        yield Fleet(old_site, release_of(LATEST), sdks, receiver, Driver(redis, None))
        receiver.upgraded.set()
        receiver.shutdown()


def test_the_clients_of_the_release_work_through_an_upgrade_and_start_after_it(fleet):
    site, receiver = fleet.site, fleet.receiver

    def count(rows, *arguments):
        return site.value(f"select count(*) from {rows}", *arguments)

    with fleet.running(), psycopg.connect(site.dsn, autocommit=True) as db:
        held = [fleet.submit(queue, "held") for queue in WITH_CHECKPOINTS]
        down = [fleet.submit("outage", "down") for _ in range(12)]
        snoozing = fleet.submit("python", "down", "wait")
        fleet.take_a_turn(db)
        for _ in range(6):  # psycopg prepares a statement when it has sent it five times
            fleet.read_metrics()
        fleet.wait_until(lambda: all(receiver.checkpoints[url] for url in [*held, snoozing]))
        fleet.wait_until(lambda: any(len(receiver.statuses[url]) > 2 for url in down))  # a probe

        (producer := Client(fleet.take_a_turn, db)).start()
        try:
            owner = acting_as_owner(site.dsn)
            run(sys.executable, "-m", "rdq_runner", "migrate", "--dsn", owner, *PATIENCE)
        finally:
            producer.stop()
        assert producer.error is None
        assert site.value("select rdq.version()") == CURRENT_VERSION
        upgraded_at = site.value("select now()")

        fleet.take_a_turn(db)
        fleet.read_metrics()
        assert fleet.post(held[-1]) == "known"
        renewed = "rdq.lease where claimed_at < %s and expires_at > %s + interval '30 seconds'"
        fleet.wait_until(lambda: count(renewed, upgraded_at, upgraded_at) == len(held))
        receiver.upgraded.set()
        site.value("select rdq.redrive(id) from rdq.task where payload = %s", fleet.letters[0])
        [returned] = wait_until(lambda: fleet.stream.consume(fails=False))
        assert dict(returned.headers)["body"] == fleet.letters[0]
        fleet.wait_until(lambda: not count("rdq.tasks where queue = 'outage' and status = 'DEAD'"))
        fleet.wait_until(lambda: not count("rdq.tasks where status in ('PENDING', 'IN_FLIGHT')"))

    with fleet.running():
        fleet.take_a_turn(site.db)
        fleet.read_metrics()

    for url in [*down, snoozing]:
        *failures, last = receiver.statuses[url]
        assert (set(failures), last) == ({503}, 200)
    assert count("rdq.tasks where queue = 'outage' and status = 'SUCCEEDED'") == len(down)
    assert site.value("select status from rdq.tasks where handler = 'wait'") == "SUCCEEDED"
    for queue in (*WITH_CHECKPOINTS, "callback"):
        answers = {url: ANSWERS[url.split("/")[-2]] for url in fleet.urls[queue] if url != snoozing}
        assert {url: receiver.statuses[url] for url in answers} == answers
        assert sorted(site.db.execute(ENDS, [queue])) == sorted(
            (url, "DEAD" if "/dies/" in url else "SUCCEEDED", len(answers[url])) for url in answers
        )
        if queue != "callback":
            for url in answers:
                assert receiver.checkpoints[url] == ["0", "1"][: len(answers[url])]
    booked = sorted(url for url in fleet.urls["sql"] if "/dies/" not in url)
    assert sorted(site.value("select array_agg(url) from jobs.booked")) == booked
    assert count("rdq.dead where queue = 'sql'") == len(fleet.urls["sql"]) - len(booked)
    assert sorted(site.db.execute(LETTERS)) == sorted(
        [(fleet.letters[0], "SUCCEEDED"), *((letter, "DEAD") for letter in fleet.letters[1:])]
    )
    assert fleet.stream.consume(fails=False) == []
    assert_conserved(site.db)
