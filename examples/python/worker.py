"""A complete rdq worker that needs nothing but psycopg 3.2.4 or newer.

    RDQ_DSN=postgresql://localhost/shop RDQ_QUEUES=payments python worker.py

It follows docs/reference/workers.md, as a model for other languages. For real work in Python, use
``rdq-runner run``. Handlers run in threads, and the main thread alone talks to the database.
"""

import logging
import os
import select
import signal
import socket
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from urllib.request import HTTPRedirectHandler, build_opener

import psycopg
from psycopg.rows import namedtuple_row
from psycopg.types.json import Jsonb

DSN = os.environ.get("RDQ_DSN", "")
QUEUES = os.environ["RDQ_QUEUES"].split()
POLL_SECONDS = float(os.environ.get("RDQ_POLL_INTERVAL", 5))
NAME = f"{socket.gethostname()}:{os.getpid()}"
SLOTS = 4
# Without these, a server that has vanished without a word would block a call for hours.
TIMEOUTS = {"connect_timeout": 10, "keepalives_idle": 10, "tcp_user_timeout": 30_000}


class NoRedirects(HTTPRedirectHandler):
    """Makes a redirect an error. urllib would follow it, and turn a POST into a GET."""

    def redirect_request(self, *_: object) -> None:
        return None


opener = build_opener(NoRedirects)


def fetch(payload: bytes) -> None:
    with opener.open(payload.decode()) as response:
        body = response.read().decode(errors="replace")
    if body != "ok":
        raise RuntimeError(body)


HANDLERS = {"fetch": fetch}


def attempt(task):
    """Run the handler of a task. Return its failure, or None if it has succeeded."""
    try:
        HANDLERS[task.handler](task.payload)
    except BaseException as error:  # sys.exit() in a handler must not end the worker
        texts = {"type": type(error).__name__, "message": error, "stack": traceback.format_exc()}
        return Jsonb({key: storable(str(text)) for key, text in texts.items()})
    return None


def storable(text):
    """Replace what PostgreSQL refuses: NUL characters and unpaired surrogates."""
    return text.replace("\0", "\ufffd").encode(errors="replace").decode()


def claims(tasks):
    """Return the arguments task_ids and claim_tokens."""
    return [task.task_id for task in tasks], [task.claim_token for task in tasks]


class Worker:
    def __init__(self):
        self.threads = ThreadPoolExecutor(SLOTS)
        self.held = {}  # from each attempt to its task, until its report has been answered
        self.stopping = False
        self.renewed_at = self.tick_at = 0.0
        self.bell, self.button = socket.socketpair()  # lets threads and signals end a sleep

    def wake(self, *_):
        self.button.send(b"!")

    def stop(self, *_):
        self.stopping = True
        self.wake()

    def is_done(self):
        return self.stopping and not self.held

    def run(self):
        while not self.is_done():
            try:
                with psycopg.connect(DSN, autocommit=True, **TIMEOUTS) as db:
                    db.row_factory = namedtuple_row
                    db.execute("listen rdq_due")
                    self.serve(db)
            except psycopg.Error as error:  # an outage, a lock, or a read-only server in a failover
                logging.warning("trying again: %s", error)
                time.sleep(0.5)

    def serve(self, db):
        notified = False
        while True:
            self.renew(db)  # first, because a tick or a claim takes back expired leases
            self.tick(db)
            found = self.exchange(db)
            if self.stopping:  # we do not claim what our reports have made due
                db.execute("select rdq.wake_workers(%s)", [QUEUES])
            if self.is_done():
                return
            wake_at = min(self.renew_at(), self.tick_at)
            if self.room():
                # While workers are busy, rdq does not announce every task.
                pause = 0.1 if found or notified else self.next_due_in(db)
                wake_at = min(wake_at, time.monotonic() + pause)
            notified = self.sleep(db, wake_at)

    def room(self):
        return 0 if self.stopping else SLOTS - sum(not run.done() for run in self.held)

    def exchange(self, db):
        """Report the attempts that have ended, and start new ones. Return whether any started."""
        ended = {run: task for run, task in self.held.items() if run.done()}
        room = self.room()
        if not ended and not room:
            return False
        rows = db.execute(
            "select * from rdq.exchange(%s::uuid[], %s::uuid[], %s::jsonb[], %s, %s, %s)",
            [*claims(ended.values()), [run.result() for run in ended], QUEUES, NAME, room],
        ).fetchall()
        self.held = {run: task for run, task in self.held.items() if run not in ended}
        for row in rows:
            if row.claim_refused:
                logging.warning("nothing was claimed: %s", row.claim_refused)
        tasks = [row for row in rows if row.claim_token]
        for task in tasks:
            if task.handler in HANDLERS:
                run = self.threads.submit(attempt, task)
                self.held[run] = task
                run.add_done_callback(self.wake)
        if unknown := [task for task in tasks if task.handler not in HANDLERS]:
            db.execute("select rdq.release(%s, %s, 'unknown handler', '1 minute')", claims(unknown))
        return bool(tasks)

    def renew_at(self):
        leases = [(t.lease_expires_at - t.claimed_at).total_seconds() for t in self.held.values()]
        return self.renewed_at + min(leases, default=float("inf")) / 3

    def renew(self, db):
        # A thread cannot be stopped. If we have lost its task, its report will simply be stale.
        if (now := time.monotonic()) >= self.renew_at():
            db.execute("select rdq.heartbeat(%s, %s)", claims(self.held.values()))
            self.renewed_at = now

    def tick(self, db):
        if (now := time.monotonic()) >= self.tick_at:
            [has_backlog] = db.execute("select again_in = '0' from rdq.upkeep()").fetchone()
            self.tick_at = now if has_backlog else now + POLL_SECONDS

    def next_due_in(self, db):
        [wait] = db.execute("select rdq.next_due_at(%s) - clock_timestamp()", [QUEUES]).fetchone()
        return POLL_SECONDS if wait is None else max(wait.total_seconds(), 0.1)

    def sleep(self, db, wake_at):
        """Sleep until a time, the bell, or a notice. Return whether it was a notice."""
        # psycopg has kept the notices that arrived during our calls.
        while not [notice for notice in db.notifies(timeout=0) if notice.payload in QUEUES]:
            seconds = max(wake_at - time.monotonic(), 0)
            ready, _, _ = select.select([db, self.bell], [], [], seconds)
            if self.bell in ready:
                self.bell.recv(4096)
            if ready != [db] or not seconds:
                return False
        return True


if __name__ == "__main__":
    worker = Worker()
    signal.signal(signal.SIGTERM, worker.stop)
    signal.signal(signal.SIGINT, worker.stop)
    worker.run()
