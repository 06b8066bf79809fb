"""Workers for the functions of the schema ``jobs``: calls of rdq.work, or the Python runner."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from uuid import uuid4

import psycopg
from psycopg import sql
from psycopg.types.json import Jsonb

from rdq_runner import Handlers, Runner, Transient
from tests.support.waiting import wait_until

RECONNECT_SECONDS = 0.02
LOST = ("08", "57P")


def value(db, query, *arguments):
    """Return the first value of a query."""
    return db.execute(query, arguments or None).fetchall()[0][0]


def column(db, query, *arguments):
    return [first for first, *_ in db.execute(query, arguments or None)]


def plans_made(db):
    """Return a list that grows whenever this session plans a call of ``jobs.planned()``."""
    db.execute(
        "create function jobs.planned() returns int language plpgsql immutable"
        " as $$ begin raise notice 'planned'; return 1; end $$"
    )
    made = []
    db.add_notice_handler(lambda notice: notice.message_primary == "planned" and made.append(1))
    return made


def is_drained(db):
    return value(db, "select not exists (table rdq.due) and not exists (table rdq.lease)")


class SqlWorkers:
    """Sessions that each make one long call of rdq.work, and connect again if they are lost.

    Any other error of a call fails the block.
    """

    def __init__(self, dsn, count=1):
        self.notices = []
        """What the handlers have said. A notice is sent at once, so it outlives a rollback."""
        self._dsn, self._count = dsn, count
        self._name = f"worker {uuid4().hex}"
        self._stop = threading.Event()

    def __enter__(self):
        self._threads = ThreadPoolExecutor(self._count)
        self._calls = [self._threads.submit(self._work) for _ in range(self._count)]
        return self

    def __exit__(self, *_):
        self._stop.set()
        with psycopg.connect(self._dsn, autocommit=True) as db:

            def have_ended():
                db.execute("select pg_terminate_backend(unnest(%s::int[]))", [self.pids(db)])
                return all(call.done() for call in self._calls)

            wait_until(have_ended)
        self._threads.shutdown()
        for call in self._calls:
            call.result()

    def pids(self, db):
        query = "select pid from pg_stat_activity where application_name = %s order by pid"
        return column(db, query, self._name)

    def _work(self):
        while not self._stop.wait(RECONNECT_SECONDS):
            try:
                with psycopg.connect(self._dsn, autocommit=True, application_name=self._name) as db:
                    db.add_notice_handler(self._hear)
                    db.execute("call rdq.work(null, 'jobs', '1 hour')")
            except psycopg.OperationalError as error:
                if error.sqlstate and not error.sqlstate.startswith(LOST):
                    raise

    def _hear(self, notice):
        if notice.severity_nonlocalized == "NOTICE":
            self.notices.append(notice.message_primary)


@contextmanager
def python_workers(dsn, count=1):
    """Run runners of one thread, whose transactional handlers call the same functions."""
    with psycopg.connect(dsn) as db:
        queues = column(db, "select queue from rdq.queue")
        functions = db.execute(
            "select proname, proargnames from pg_proc where pronamespace = 'jobs'::regnamespace"
        ).fetchall()
    handlers = Handlers()
    for name, arguments in functions:
        handlers.handler(name, transactional=True)(_calling(name, arguments or []))
    with ExitStack() as stack:
        for _ in range(count):
            stack.enter_context(Runner(dsn, queues=queues, handlers=handlers, concurrency=1))
        yield


def _calling(name, arguments):
    def handler(task, connection):
        given = {key: each for key, each in task.json().items() if key in arguments}
        named = [
            sql.SQL("{} => {}").format(
                sql.Identifier(key), Jsonb(each) if isinstance(each, dict) else each
            )
            for key, each in given.items()
        ]
        call = sql.SQL("select jobs.{}({})").format(sql.Identifier(name), sql.SQL(", ").join(named))
        try:
            connection.execute(call)
        except psycopg.errors.TooManyConnections as error:
            raise Transient(error.diag.message_primary) from None

    return handler


@contextmanager
def closed_gate(connect, gate=1):
    """Hold up the handlers that call ``pg_advisory_xact_lock_shared(gate)``."""
    keeper = connect()
    keeper.execute("select pg_advisory_lock(%s)", [gate])
    try:
        yield
    finally:
        keeper.execute("select pg_advisory_unlock(%s)", [gate])


def at_gate(db, gate=1):
    """Return the sessions that wait at a gate."""
    return column(
        db,
        "select l.pid from pg_locks l join pg_database d on d.oid = l.database"
        " where d.datname = current_database() and l.locktype = 'advisory' and l.objid = %s"
        " and not l.granted",
        gate,
    )
