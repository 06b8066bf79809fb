"""Runs the tasks of rdq, the durable retry engine and dead-letter queue inside PostgreSQL.

Register functions as `Handlers`, and run them with ``rdq-runner run`` or with a `Runner` inside
your application. Create tasks with `submit`. With `guard` and `guarded`, the failures of other code
become tasks too.

A task may be executed more than once, for example after a crash, so handlers must be idempotent.
"""

from typing import TYPE_CHECKING

from rdq_runner.database.version import SchemaError
from rdq_runner.execution.timeouts import TooManyOverdue
from rdq_runner.handlers import Handlers, HandlersError
from rdq_runner.producers.call_ids import call_id
from rdq_runner.producers.functions import GuardedFunction
from rdq_runner.producers.guard import guard, guard_async, guarded, guarded_async
from rdq_runner.producers.handed import Handed
from rdq_runner.producers.methods import QueuedHandler
from rdq_runner.producers.submit import (
    NewCall,
    NewTask,
    submit,
    submit_async,
    submit_many,
    submit_many_async,
)
from rdq_runner.producers.withdraw import Withdrawal, withdraw, withdraw_async
from rdq_runner.tasks.attempts import ChildDied, TimedOut, VersionMismatch
from rdq_runner.tasks.events import (
    BreakerEvent,
    CauseEvent,
    DeadEvent,
    Event,
    FailingEvent,
    MoreCausesEvent,
    RedriveEvent,
)
from rdq_runner.tasks.handler_policies import HandlerPolicy
from rdq_runner.tasks.outcomes import (
    Ambiguous,
    Cancelled,
    CheckpointRefused,
    MalformedPayload,
    Permanent,
    Snooze,
    Transient,
)
from rdq_runner.tasks.reports import Report
from rdq_runner.tasks.task import Task

if TYPE_CHECKING:
    from rdq_runner.runner import Runner
    from rdq_runner.schema.migrate import MigrationError, MigrationReport, migrate

__all__ = [
    "Ambiguous",
    "BreakerEvent",
    "Cancelled",
    "CauseEvent",
    "CheckpointRefused",
    "ChildDied",
    "DeadEvent",
    "Event",
    "FailingEvent",
    "GuardedFunction",
    "Handed",
    "HandlerPolicy",
    "Handlers",
    "HandlersError",
    "MalformedPayload",
    "MigrationError",
    "MigrationReport",
    "MoreCausesEvent",
    "NewCall",
    "NewTask",
    "Permanent",
    "QueuedHandler",
    "RedriveEvent",
    "Report",
    "Runner",
    "SchemaError",
    "Snooze",
    "Task",
    "TimedOut",
    "TooManyOverdue",
    "Transient",
    "VersionMismatch",
    "Withdrawal",
    "call_id",
    "guard",
    "guard_async",
    "guarded",
    "guarded_async",
    "migrate",
    "submit",
    "submit_async",
    "submit_many",
    "submit_many_async",
    "withdraw",
    "withdraw_async",
]

# The history records an error type by module and name. It should be the name that users import.
for _exception in (
    Ambiguous,
    Cancelled,
    CheckpointRefused,
    ChildDied,
    HandlersError,
    MalformedPayload,
    Permanent,
    SchemaError,
    Snooze,
    TimedOut,
    TooManyOverdue,
    Transient,
    VersionMismatch,
):
    _exception.__module__ = __name__


def __getattr__(name: str) -> object:
    # Child processes and producers need neither the runner nor the installer, which import much.
    if name == "Runner":
        from rdq_runner.runner import Runner

        return Runner
    if name in ("MigrationError", "MigrationReport", "migrate"):
        from rdq_runner.schema import migrate as module

        return getattr(module, name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
