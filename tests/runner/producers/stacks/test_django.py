"""Django, in processes of its own, because its settings belong to the whole interpreter."""

import pkgutil
from importlib import import_module
from typing import Any, Final
from uuid import UUID

import django
import pytest
from psycopg.conninfo import conninfo_to_dict

from rdq_runner.database.version import REVISION
from rdq_runner.django import migrations
from tests.runner.producers.stacks.projects import Project
from tests.runner.producers.stacks.tasks import take
from tests.support.commands import ROOT
from tests.support.poolers import Pooler
from tests.support.queues import Queue

POOL: Final = {"pool": True} if django.VERSION >= (5, 1) else {}

HANDLERS: Final = """# handlers.py
import django

django.setup()

from contextlib import nullcontext
from asgiref.sync import sync_to_async
from django.contrib.contenttypes import models
from django.db import connection
from rdq_runner import Handlers

handlers = Handlers()

@handlers.around
def hook(task):
    if task.handler != "coroutine":
        query(task)
    return nullcontext()

@handlers.handler("thread")
@handlers.handler("process", isolation="process")
def query(task):
    with connection.cursor() as cursor:
        first = task.attempt_no == 1
        cursor.execute("select pg_terminate_backend(pg_backend_pid()) where %s", [first])

@handlers.handler("coroutine")
async def query_async(task):
    await sync_to_async(query)(task)
"""

PRODUCER: Final = """# producer.py
from django.db import connection, connections, transaction
from rdq_runner.django import ConnectionCleanup
from tests.runner.producers.stacks.tasks import produce

with transaction.atomic():
    produce(connection)
    transaction.set_rollback(True)
with transaction.atomic(), ConnectionCleanup(None):  # as a TestCase runs a handler
    print(*produce(connections["default"]))
"""


def configure(project: Project, **settings: Any) -> None:
    """Write settings. Only they name the database, and no variable does."""
    name = project.environment.pop("PGDATABASE")
    databases = {
        "default": {"ENGINE": "django.db.backends.postgresql", "NAME": name, **settings},
        "lite": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"},
    }
    apps = ["rdq_runner.django", "django.contrib.contenttypes"]
    project.write(f"# settings.py\nDATABASES = {databases}\nINSTALLED_APPS = {apps}\n")
    project.environment |= {"DJANGO_SETTINGS_MODULE": "settings", "PYTHONPATH": f".:{ROOT}"}


@pytest.mark.parametrize("options", [{}, {"server_side_binding": True, **POOL}], ids=str)
def test_a_task_is_part_of_the_atomic_block(project: Project, queue: Queue, options: Any) -> None:
    configure(project, OPTIONS=options)
    project.write(PRODUCER)
    project.type("python producer.py > ids")
    take(queue.db, [UUID(word) for word in (project.folder / "ids").read_text().split()])


def test_migrate_and_submit_leave_the_connection_as_it_was(project: Project, queue: Queue) -> None:
    configure(project, OPTIONS={"isolation_level": 3})
    queue.db.execute("drop schema rdq cascade; create schema if not exists public")
    project.write("""# script.py
import contextlib, django.core.management
from django.db import DatabaseError, connection
from rdq_runner import submit

def state():
    with connection.cursor() as cursor:
        cursor.execute("select name, setting from pg_settings where name !~ '[.]'")
        own = connection.connection
        return cursor.fetchall(), own, own.autocommit, own.isolation_level, own.prepare_threshold

django.setup()
connection.cursor().execute("set lock_timeout = '66s'; set client_min_messages = log")
before = state()
django.core.management.call_command("migrate", "rdq")
assert state() == before
connection.cursor().execute("select rdq.create_queue('q')")
for queue in ("q", "nowhere"):
    with contextlib.suppress(DatabaseError):
        submit(connection, queue, "h", "x")
    assert state() == before
""")
    project.type("python script.py")
    assert queue.db.execute("select queue from rdq.tasks").fetchall() == [("q",)]


def test_a_killed_connection_costs_one_attempt(project: Project, queue: Queue) -> None:
    configure(project, CONN_MAX_AGE=None)
    project.write(HANDLERS)
    queue.alter(backoff_base="0", max_attempts=3)
    ids = [queue.submit(handler) for handler in ("thread", "process", "coroutine")]
    project.type("django-admin rdq run --queue q --handlers handlers --concurrency 1 --until-idle")
    assert [queue.outcomes(task_id) for task_id in ids] == [["FAILED", "SUCCEEDED"]] * 3


def test_the_command_does_not_leave_its_database_to_the_next_one(project: Project) -> None:
    configure(project)
    project.write("""# script.py
import os, django.core.management
django.setup()
django.core.management.call_command("rdq", "queue", "list")
assert "RDQ_DSN" not in os.environ
""")
    project.type("python script.py")


def test_the_doctor_advises_commands_that_reach_the_same_database(
    project: Project, queue: Queue
) -> None:
    configure(project)
    queue.db.execute("""select rdq.submit('q', 'h', '', error => '{"class": "PERMANENT"}')""")
    said = project.type("django-admin rdq --database default doctor || true")
    assert "python manage.py rdq --database default causes --queue q" in said
    assert "rdq-runner" not in said


def test_the_command_takes_on_the_role_of_the_settings(project: Project) -> None:
    configure(project, OPTIONS={"assume_role": "pg_monitor", "isolation_level": 2})
    assert "permission denied" in project.type("! django-admin rdq queue create mails")


def test_another_kind_of_database_is_skipped_by_migrations_and_refused_by_the_command(
    project: Project,
) -> None:
    configure(project)
    project.type("django-admin migrate rdq --database lite")
    refusal = project.type("django-admin rdq --database lite queue list", status=1)
    assert refusal == "CommandError: rdq needs PostgreSQL, but DATABASES['lite'] is SQLite\n"


def test_the_revision_of_this_package_has_a_migration() -> None:
    last = max(module.name for module in pkgutil.iter_modules(migrations.__path__))
    [operation] = import_module(f"{migrations.__name__}.{last}").Migration.operations
    assert operation.revision == REVISION, "make revision adds a migration"


def test_call_command_returns_from_a_runner_and_leaves_the_process_as_it_was(
    project: Project, queue: Queue
) -> None:
    configure(project)
    project.write(HANDLERS)
    project.write("""# script.py
import atexit, gc, logging, sys, django.core.management, handlers

def process():
    root = logging.getLogger()
    return [*sys.path], [*root.handlers], root.level, gc.get_threshold(), gc.get_freeze_count()

def run(queue):
    options = ["--queue", queue, "--handlers", "handlers", "--until-idle"]
    django.core.management.call_command("rdq", "run", *options)

atexit.register(print, "exit hook")
before = process()
run("q")
assert process() == before
try:
    run("absent")
except SystemExit as ending:
    print("status", ending.code)
sys.exit(3)
""")
    task = queue.submit("thread")
    assert project.type("python -u script.py", status=3).endswith("status 1\nexit hook\n")
    assert queue.status(task) == "SUCCEEDED"


def test_the_command_line_ends_although_a_handler_has_left_a_thread(
    project: Project, queue: Queue
) -> None:
    configure(project)
    project.write("""# handlers.py
import threading
from rdq_runner import Handlers

handlers = Handlers()
thread = threading.Thread(target=threading.Event().wait, daemon=False)
handlers.handler("leave")(lambda task: thread.start())
""")
    queue.submit("leave")
    project.type(
        "timeout -s KILL 50 django-admin rdq run --queue q --handlers handlers --until-idle"
    )


def test_the_connections_of_handlers_end_with_the_sandbox(project: Project, queue: Queue) -> None:
    configure(project, CONN_MAX_AGE=600)
    project.write("""# script.py
import gc, django
django.setup()
gc.disable()
from django.db import connection
from rdq_runner import Handlers
from rdq_runner.django import ConnectionCleanup, dsn
from rdq_runner.testing import Sandbox

handlers, opened = Handlers(), []
handlers.around(ConnectionCleanup)
handlers.handler("query")(lambda task: opened.append(connection.cursor().connection))
with Sandbox(dsn()) as rdq:
    rdq.run_one(handlers)
assert [each.closed for each in opened] == [True]
""")
    queue.submit("query")
    project.type("python script.py")


def test_a_role_that_a_pooler_does_not_pass_on_is_refused_by_name(
    project: Project, pooler: Pooler
) -> None:
    port = conninfo_to_dict(pooler.dsn)["port"]
    configure(project, HOST="127.0.0.1", PORT=port, OPTIONS={"assume_role": "pg_monitor"})
    refusal = project.type("django-admin rdq queue list", status=1)
    assert "Django's assume_role" in refusal
    assert "ALTER ROLE" in refusal
