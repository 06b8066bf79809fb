"""The service that a world's tasks call. It keeps every call, which is what the judge believes."""

import re
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from random import Random
from typing import Any, Final
from uuid import uuid4

import httpx
import psycopg

from proof.outages.world import (
    HANDLER_FAULTS,
    HANDLERS,
    LATE_ERRORS,
    RAGGED_SECONDS,
    Error,
    Job,
    World,
)
from rdq_runner import Handlers, Permanent, Task
from rdq_runner.tasks.attempts import attempt
from rdq_runner.tasks.outcomes import Failure

_NO_CONNECTION: Final = 'connection failed: connection to server at "127.0.0.1", port 5432 failed: '


class ApiError(Exception):
    """The error of a client library that says nothing of its reason."""


class ApiStatusError(Exception):
    """The error of a client library that has the answer's status."""

    def __init__(self, status_code: int) -> None:
        reason = "no credit" if status_code == 400 else httpx.codes.get_reason_phrase(status_code)
        super().__init__(f"Error code: {status_code} - {reason}")
        self.status_code = status_code


def _refused(order: int) -> Exception:
    error = httpx.ConnectError("[Errno 111] Connection refused")
    error.__cause__ = ConnectionRefusedError(111, "Connection refused")
    return error


EXCEPTIONS: Final[Mapping[Error, Callable[[int], Exception]]] = {
    "refused": _refused,
    "timeout": lambda _: httpx.ReadTimeout("timed out"),
    "unclassified": lambda order: ApiError(f"order {order} was not accepted"),
    "bug": lambda _: KeyError("total"),
    "own": lambda _: Permanent("no such customer"),
    "db terminates": lambda _: psycopg.errors.AdminShutdown(
        "terminating connection due to administrator command"
    ),
    "db refuses": lambda _: psycopg.OperationalError(
        f"{_NO_CONNECTION}Connection refused\n"
        "\tIs the server running on that host and accepting TCP/IP connections?"
    ),
    "db starts": lambda _: psycopg.OperationalError(
        f"{_NO_CONNECTION}FATAL:  the database system is starting up"
    ),
}
_TELLING_WORDS: Final[Mapping[Error | None, str]] = {
    "refused": "Connection refused",
    "timeout": "timed out",
    "unclassified": "was not accepted",
    "bug": "KeyError",
    "own": "no such customer",
    "db terminates": "terminating connection",
    "db refuses": "Connection refused",
    "db starts": "starting up",
}


def names(text: str, error: Error | None) -> bool:
    """Tell whether a text has the words or the status by which a person knows an error."""
    return bool(re.search(_TELLING_WORDS.get(error, rf"\b{error} [-A-Z]|\({error}\b"), text))


@dataclass
class Call:
    """A run of a job's handler. rdq's history fills in the last two afterwards.

    :param error: None for a success.
    :param is_up: the service was up, so an error is the job's own.
    :param failure: as Python's runner reports it, for a handler with `http_errors`.
    :param is_guarded: the application made it, and no worker.
    :param life: how often a person had redriven the task.
    """

    second: float
    error: Error | None
    is_up: bool
    failure: Mapping[str, Any] | None
    is_guarded: bool
    life: int = 0
    is_extra: bool = False


class Service:
    """Answers as a world says."""

    def __init__(self, world: World) -> None:
        self.calls: defaultdict[Job, list[Call]] = defaultdict(list)
        self._world = world
        self._random = Random(world.seed)
        self._handlers = Handlers()
        for name in HANDLERS:
            self._handlers.handler(name, http_errors=True)(self._post)

    def call(self, job: Job, second: float, *, is_guarded: bool = False) -> Call:
        """Run the handler for a job, through the runner's own code."""
        error, is_up = self._answer(job, second)
        payload = f"{1000 + job.number} {error or 200}".encode()
        task = Task(id=uuid4(), queue="", handler=job.handler, payload=payload, content_type="")
        outcome = attempt(self._handlers.registration(job.handler), task)
        failure = outcome.document() if isinstance(outcome, Failure) else None
        self.calls[job].append(call := Call(second, error, is_up, failure, is_guarded))
        return call

    def _answer(self, job: Job, second: float) -> tuple[Error | None, bool]:
        world, is_repeat = self._world, bool(self.calls[job])
        if job.stumbles and not is_repeat:
            return 503, True
        is_down = world.is_down(job.lane, second)
        if world.is_ragged and is_repeat and job.lane in world.down:
            is_down |= 0 <= second - world.end < RAGGED_SECONDS and self._random.random() >= 0.5
        if not is_down or job.fault in HANDLER_FAULTS:
            return job.fault, not is_down
        begun = [phase.error for phase in world.phases if phase.since <= second]
        return [error for error in begun if is_repeat or error not in LATE_ERRORS][-1], False

    def _post(self, task: Task) -> None:
        order, answer = task.payload.decode().split(maxsplit=1)
        if answer in EXCEPTIONS:
            raise EXCEPTIONS[answer](int(order))
        if self._world.has_api_client and answer != "200":
            raise ApiStatusError(int(answer))
        request = httpx.Request("POST", f"https://partner.example/orders/{order}")
        httpx.Response(int(answer), request=request).raise_for_status()
