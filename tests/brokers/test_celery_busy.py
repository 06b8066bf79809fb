"""A Celery task in rdq's runner is busy as a handler is, although Celery pickles its errors."""

import subprocess
import sys

PROGRAM = """
import sys, urllib.error, celery, rdq_brokers.celery
from rdq_runner.testing import Sandbox

app = celery.Celery(broker="memory://", backend="cache+memory://")

def call():
    raise urllib.error.HTTPError("http://bank.example", 429, "no", {}, None)

class ApiError(Exception):
    status_code = 500

class RateLimited(ApiError):
    def __init__(self, *, status):
        self.status_code = status

def call_an_sdk():
    raise RateLimited(status=429)

def call_at_once():
    raise ExceptionGroup("calls", [RateLimited(status=429)])

app.task(name="group", base=rdq_brokers.celery.Task, autoretry_for=[Exception])(call_at_once)
app.task(name="sdk", base=rdq_brokers.celery.Task, autoretry_for=[Exception])(call_an_sdk)
app.task(name="plain", base=rdq_brokers.celery.Task)(call)
app.task(name="retrying", base=rdq_brokers.celery.Task, autoretry_for=[Exception])(call)
handlers = rdq_brokers.celery.handlers(app)
with Sandbox(sys.argv[1]) as rdq:
    for name in ("plain", "retrying", "sdk", "group"):
        rdq.submit("q", name, dict(task=name, id="7", args=[], kwargs={}))
        rdq.run_one(handlers)
"""


def test_an_error_that_cannot_be_pickled_keeps_its_status_and_its_stand_in(database, db):
    db.execute("select rdq.create_queue('q')")
    subprocess.run([sys.executable, "-c", PROGRAM, database], check=True)
    attempts = db.execute("select error_type, detail -> 'rdq_busy' from rdq.attempt").fetchall()
    # Error rules may name Celery's stand-in, which is also the type of its dead letters.
    assert set(attempts) == {
        ("OSError", True),
        ("__main__.ApiError", True),
        ("celery.utils.serialization.UnpickleableExceptionWrapper", True),
        ("urllib.error.HTTPError", True),
    }
