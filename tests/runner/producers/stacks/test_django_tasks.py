"""The backend for Django's tasks, in real projects. On Django 6 the backport is tried as well."""

import subprocess
from pathlib import Path

import django
import pytest

from rdq_runner.testing import Sandbox
from tests.support.documents import blocks

GUIDE = "docs/guides/django-tasks.md"
PACKAGES = ["django.tasks"] * (django.VERSION >= (6,)) + ["django_tasks"]

SETTINGS = """# mysite/settings.py
import os

SECRET_KEY, USE_TZ = "x", True
INSTALLED_APPS = ["shop"]
DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
}
"""
MANAGE = """# manage.py
from django.core.management import execute_from_command_line

execute_from_command_line()
"""
BANK = f"""# shop/bank.py
import os
from urllib.error import HTTPError
from {PACKAGES[0]}.signals import task_finished

task_finished.connect(lambda task_result, **_: print("heard", task_result.status), weak=False)

def charge(order, currency):
    if "DOWN" in os.environ or currency != "EUR":
        raise HTTPError("http://bank.test", 503 if "DOWN" in os.environ else 422, "no", {{}}, None)
"""


@pytest.fixture(autouse=True)
def site(project):
    project.type("mkdir mysite shop; touch shop/__init__.py")
    project.environment["DJANGO_SETTINGS_MODULE"] = "mysite.settings"
    for file in (SETTINGS, MANAGE, BANK, *blocks(GUIDE, "python")):
        project.write(file.replace("django.tasks", PACKAGES[0]))


def test_the_task_of_the_guide_is_mended_by_a_patch_and_outlasts_an_outage(project, database):
    start, redrive = blocks(GUIDE, "sh")
    run = start.splitlines()[-1]
    printed = project.type(start)
    assert "(rdq.W001) TASKS['default'] cannot enqueue to the queue 'default'" in printed
    assert printed.count("heard FAILED") == 1
    with Sandbox(database) as rdq:
        [task] = rdq.submitted()
        assert (task.handler, task.json()["order"]) == ("shop.tasks.charge", 42)
        assert "HTTP Error 422" in project.type(f"python manage.py rdq dlq run {task.id} || true")
        assert "heard SUCCESSFUL" in project.type(redrive + run)

        rdq.create_queue("default", max_attempts=1, recover=True)
        enqueue = start.splitlines()[2].replace("euro", "EUR")
        assert "heard FAILED" in project.type(f"{enqueue}\nDOWN=1 {run}")
        for _ in range(2):
            rdq.advance(400)
            rdq.connection.execute("select rdq.tick()")
        assert "heard SUCCESSFUL" in project.type(run)
        assert [rdq.status(task.id) for task in rdq.submitted()] == ["SUCCEEDED"] * 2


@pytest.mark.parametrize("package", PACKAGES)
def test_the_backend_does_what_djangos_manual_says(project, package):
    project.write("# shop/tasks.py\n" + Path(__file__).with_name("django_cases.py").read_text())
    other = {"BACKEND": f"{package}.backends.immediate.ImmediateBackend"}
    project.write(f"# mysite/settings.py, at the end\nTASKS['now'] = {other}\n")
    run = "import django, unittest; django.setup(); unittest.main('shop.tasks')"
    assert "Ran 12 tests" in project.type(f'PACKAGE={package} python -c "{run}"')


def test_a_task_has_the_policy_of_the_backend_for_which_it_is_declared_until_a_rollback(
    project, database
):
    project.write(
        "# mysite/settings.py, at the end\n"
        "TASKS['patient'] = TASKS['default'] | {'OPTIONS': {'max_attempts': 9, 'ladder': [0]}}\n"
    )
    project.write(
        "# shop/tasks.py, at the end\n"
        "@task(backend='patient')\n"
        "def sync():\n    raise TimeoutError\n"
    )
    with Sandbox(database) as rdq:
        rdq.create_queue("default")
        rdq.submit("default", "shop.tasks.sync", {})
        printed = project.type("python manage.py rdq run --queue default --until-idle")
        assert printed.count("heard FAILED") == 1
        ends = "select status, attempt_count, rdq.declared_policies(queue) from rdq.tasks"
        [(status, attempts, declared)] = rdq.connection.execute(ends)
        assert (status, attempts, [*declared]) == ("DEAD", 9, ["shop.tasks.sync"])

        project.write("# mysite/settings.py, at the end\nTASKS['patient']['OPTIONS'] = {}\n")
        project.type("python manage.py rdq run --until-idle")
        assert rdq.connection.execute("select from rdq.handler_policies('default')").rowcount == 0


def test_using_another_backend_gives_its_error_classes_and_refuses_its_policy(project, database):
    project.write(
        "# mysite/settings.py, at the end\n"
        "TASKS['once'] = TASKS['default'] | {'OPTIONS': {'max_attempts': 1}}\n"
        "TASKS['plain'] = TASKS['default'] | {'OPTIONS': {}, 'QUEUES': ['slow']}\n"
        f"TASKS['now'] = {{'BACKEND': '{PACKAGES[0]}.backends.immediate.ImmediateBackend'}}\n"
    )
    project.write(
        "# shop/tasks.py, at the end\n@task(backend='now')\ndef foreign(order, currency): ...\n"
    )
    project.write("""# enqueue.py
import django
django.setup()
from django.core.management import call_command
from shop.tasks import charge, foreign

for each in (charge, foreign):
    try:
        each.using(backend="once").enqueue(1, "euro")
    except Exception as error:
        print(error)
charge.enqueue(1, "euro")
charge.using(backend="plain", queue_name="slow").enqueue(1, "euro")
call_command("rdq", "run", "--until-idle")
""")
    with Sandbox(database) as rdq:
        rdq.create_queue("default")
        rdq.create_queue("slow")
        assert project.type("python enqueue.py").count("'once' differs in max_attempts") == 2
        ends = "select queue, status, attempt_count from rdq.tasks order by queue"
        assert rdq.connection.execute(ends).fetchall() == [
            ("default", "DEAD", 1),
            ("slow", "PENDING", 1),
        ]


def test_the_check_passes_without_a_database(project):
    assert "no issues" in project.type("PGDATABASE=missing python manage.py check")
    project.write("# mysite/settings.py, at the end\nDATABASES = {}\n")
    assert "no issues" in project.type("python manage.py check")


def test_the_check_connects_only_to_a_database_that_the_command_names(project):
    project.write(
        "# mysite/settings.py, at the end\n"
        "from django.db.backends.signals import connection_created\n"
        "connection_created.connect(lambda **_: print('connected'), weak=False)\n"
        "DATABASES['other'] = {'ENGINE': 'django.db.backends.sqlite3', 'NAME': ':memory:'}\n"
    )
    assert "connected" not in project.type("python manage.py check")
    assert "no issues" in project.type("python manage.py check --database other")
    assert project.type("python manage.py check --database default").count("rdq.W001") == 1
    assert "no issues" in project.type("PGDATABASE=missing python manage.py check --tag database")


def test_the_commands_use_the_database_of_the_backend(project):
    project.write(
        "# mysite/settings.py, at the end\n"
        "DATABASES['jobs'] = DATABASES['default']\n"
        "DATABASES['default'] = {'ENGINE': 'django.db.backends.sqlite3', 'NAME': ':memory:'}\n"
        "TASKS['default']['OPTIONS']['database'] = 'jobs'\n"
    )
    _, *steps = blocks(GUIDE, "sh")[0].replace("euro", "EUR").splitlines()
    assert "heard SUCCESSFUL" in project.type("\n".join(steps))
    project.write(
        "# mysite/settings.py, at the end\n"
        "TASKS['more'] = TASKS['default'] | {'OPTIONS': {'database': 'typo'}}\n"
    )
    assert "--database" in project.type("python manage.py rdq queue list", status=1)
    project.type("python manage.py rdq --database jobs queue show default")
    assert "rdq.E001" in project.type("python manage.py check", status=1)


def test_results_say_what_became_of_a_task_and_sentry_hears_once_of_its_death(project):
    project.write("# shop/tasks.py\n" + Path(__file__).with_name("django_results.py").read_text())
    [sentry] = blocks("docs/guides/sentry.md", "python")
    project.write(
        "# mysite/settings.py, at the end\n"
        "TASKS['plain'] = TASKS['default'] | {'OPTIONS': {}}\n"
        "TASKS['default']['OPTIONS']['results'] = True\n"
        # Otherwise Sentry imports every library that it knows, which takes seconds.
        + sentry.replace("init(", "init(auto_enabling_integrations=False, ")
    )
    run = "import django, unittest; django.setup(); unittest.main('shop.tasks')"
    assert "Ran 14 tests" in project.type(f'PACKAGE={PACKAGES[-1]} python -c "{run}"')


def test_a_given_log_level_applies_beside_the_projects_own_logging(project, database):
    project.write("# shop/models.py\nimport logging; logging.basicConfig()\n")
    with Sandbox(database) as rdq:
        rdq.create_queue("default")
        rdq.submit("default", "shop.tasks.charge", {"order": 1, "currency": "EUR"})
    run = "python manage.py rdq run --queue default --until-idle"
    printed = project.type(f"{run} --log-level info --log-format json")
    assert "INFO:rdq_runner:attempt ended" in printed
    assert "--log-format does not apply" in printed


def test_dev_runs_the_projects_tasks_from_any_folder(project, database):
    with Sandbox(database) as rdq:
        rdq.create_queue("default")
        rdq.submit("default", "shop.tasks.charge", {"order": 1, "currency": "EUR"})
    with subprocess.Popen(
        ["python", "../manage.py", "rdq", "dev", "--queue", "default", "--no-console"],
        cwd=project.folder / "mysite",
        env=project.environment,
        stdout=subprocess.PIPE,
        text=True,
    ) as dev:
        try:
            shown = (line for line in dev.stdout if "loaded:" in line or "has ended" in line)
            assert "handlers loaded: shop.tasks.charge" in next(shown)
            assert "python manage.py rdq submit" in next(dev.stdout)
            assert any("SUCCESSFUL" in line for line in dev.stdout)
        finally:
            dev.terminate()
            dev.communicate()
