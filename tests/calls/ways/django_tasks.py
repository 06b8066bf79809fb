"""Django's tasks. They are stored when they are enqueued, so a runner makes the first call too."""

import json
import shlex
from contextlib import contextmanager
from typing import ClassVar

import psycopg

from tests.calls.way import STORED, Way
from tests.runner.producers.stacks.projects import Project
from tests.runner.producers.stacks.test_django_tasks import GUIDE, MANAGE, PACKAGES, SETTINGS
from tests.support.commands import ROOT
from tests.support.documents import blocks

TASKS = """# shop/tasks.py
from {package} import task
from tests.calls import charges

@task(takes_context=True)
def charge(context, order, items, {new}):
    charges.post({url!r}, {timeout}, context.task_result.id, order=order, items=items, {passed})
"""
REQUESTS = """# requests_of_shop.py
import json, sys
from concurrent.futures import ThreadPoolExecutor
import django
django.setup()
from django.core.management import execute_from_command_line
from django.db import connection, transaction
from shop.tasks import charge

def request(order):
    with transaction.atomic():
        charge.enqueue(**order)
        order["items"].clear()
    connection.close()

with ThreadPoolExecutor(40) as threads:
    list(threads.map(request, json.loads(sys.argv[1])))
execute_from_command_line(sys.argv[2:])
"""
POOL = """# mysite/settings.py, at the end
DATABASES["default"]["OPTIONS"] = {"pool": True}
"""
RUN = "manage.py rdq run --queue default --until-idle"


class DjangoTasks(Way):
    name = "django"
    queue = "default"
    cannot: ClassVar = {
        "a_successful_call_opens_no_connection": "A task is stored before its first call.",
    }

    def deployed(self):
        folder = self.request.getfixturevalue("tmp_path_factory").mktemp("site")
        project = Project(folder, self.dsn)
        project.type("mkdir mysite shop; touch shop/__init__.py")
        project.environment |= {
            "DJANGO_SETTINGS_MODULE": "mysite.settings",
            "PYTHONPATH": str(ROOT),
        }
        tasks = TASKS.format(
            package=PACKAGES[0],
            url=self.partner_url,
            timeout=self.timeout,
            new='currency="EUR"' * self.is_next_release,
            passed="currency=currency" * self.is_next_release,
        )
        for file in (SETTINGS, blocks(GUIDE, "python")[0], MANAGE, REQUESTS, tasks):
            project.write(file)
        if self.holds_connections:
            project.write(POOL)
        return project

    def call(self, orders):
        given = [order | {"currency": "EUR"} if self.is_next_release else order for order in orders]
        with psycopg.connect(self.dsn, autocommit=True) as db:
            # The runner ends after the first calls, because their retries are far off.
            db.execute("""select rdq.alter_queue('default', '{"ladder": ["1 hour"]}')""")
        self.deployed().type(f"python requests_of_shop.py {shlex.quote(json.dumps(given))} {RUN}")
        with psycopg.connect(self.dsn, autocommit=True) as db:
            db.execute("""select rdq.alter_queue('default', '{"ladder": null}')""")
            db.execute("update rdq.due set due_at = now()")
            return [
                STORED for _ in db.execute("select 1 from rdq.attempt where outcome = 'FAILED'")
            ]

    @contextmanager
    def work(self):
        self.deployed().type(f"python {RUN}")
        yield


WAYS = [DjangoTasks]
