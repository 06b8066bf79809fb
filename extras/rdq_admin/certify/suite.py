"""Runs scenarios side by side, each with its own queue, proxy and worker process."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from tempfile import TemporaryFile
from typing import Final

import psycopg

from rdq_admin.certify.gateway import Gateway, serving
from rdq_admin.certify.network import LOOPBACK, Proxy, Site
from rdq_admin.certify.process import Worker, environment, http_environment
from rdq_admin.certify.scenarios import Scenario
from rdq_admin.certify.scratch import Queue, scratch_database
from rdq_admin.certify.trial import Mistake, Trial
from rdq_runner.database import conninfo

# Seven workers with ten connections each still fit PostgreSQL's default of 100.
_AT_ONCE: Final = 7

_CONTRACT: Final = (
    "The worker must connect to RDQ_DSN (with --http: to RDQ_URL, with RDQ_TOKEN), serve the queue"
    " in RDQ_QUEUES, and have a handler named fetch, which gets the URL in its payload and succeeds"
    " if the body is ok."
)


@dataclass(frozen=True)
class Verdict:
    """The result of a scenario or check. It has passed if `mistake` is empty."""

    name: str
    rule: str
    mistake: str = ""
    advice: str = ""
    output: str = ""
    is_tolerable: bool = False

    @property
    def status(self) -> str:
        """``ok``, ``degraded`` or ``failed``."""
        if not self.mistake:
            return "ok"
        return "degraded" if self.is_tolerable else "failed"


async def certify(
    dsn: str,
    command: Sequence[str],
    scenarios: Sequence[Scenario],
    timeout_seconds: float,
    show: Callable[[Verdict], None],
    *,
    http: bool = False,
) -> list[Verdict]:
    """Judge the worker that `command` starts, and show the verdicts in the order of `scenarios`.

    If the worker cannot do even one task, the run ends with a verdict named ``start``.

    :param http: the worker talks to an ``rdq-server``, not to the database.
    :raises psycopg.Error: the server cannot be reached, or refuses to create a database.
    :raises OSError: the command cannot be executed.
    """
    slots = asyncio.Semaphore(_AT_ONCE)
    verdicts = []

    async def run(scratch: str, gateway: Gateway | None, scenario: Scenario) -> Verdict:
        async with slots, _trial(scratch, gateway, command, scenario, timeout_seconds) as trial:
            return await _judge(trial, scenario)

    with scratch_database(dsn) as scratch, serving(scratch) if http else nullcontext() as gateway:
        try:
            async with asyncio.TaskGroup() as group:
                runs = [group.create_task(run(scratch, gateway, one)) for one in scenarios]
                for each in runs:
                    verdicts.append(verdict := await each)
                    show(verdict)
                    if verdict.name == "start":
                        break
                for each in runs:
                    each.cancel()
        except ExceptionGroup as errors:  # what stops one scenario usually stops them all
            raise errors.exceptions[0] from None
    return verdicts


async def _judge(trial: Trial, scenario: Scenario) -> Verdict:
    name, rule, advice = "start", "runs a first task", _CONTRACT
    try:
        await trial.starting().works("run the handler fetch")
        name, rule, advice = scenario.name, scenario.rule, scenario.advice
        await scenario.steps(trial)
    except Mistake as mistake:
        return Verdict(name, rule, f"The worker {mistake}", advice, trial.worker.output())
    return Verdict(name, rule)


@asynccontextmanager
async def _trial(
    dsn: str,
    gateway: Gateway | None,
    command: Sequence[str],
    scenario: Scenario,
    timeout_seconds: float,
) -> AsyncIterator[Trial]:
    connection = await psycopg.AsyncConnection.connect(**conninfo.parameters(dsn), autocommit=True)
    login = connection.info
    target = (LOOPBACK, gateway.port) if gateway else (login.hostaddr or login.host, login.port)
    async with connection, Proxy(*target) as proxy, Site() as site:
        queue = Queue(connection, f"certify.{scenario.name}")
        await queue.create(scenario.settings)
        if gateway:
            variables = http_environment(gateway.token, proxy.port, queue.name)
        else:
            variables = environment(login, proxy.port, queue.name, scenario.poll_seconds)
        with TemporaryFile() as log:
            worker = Worker(command, variables, log)
            try:
                yield Trial(queue, proxy, site, worker, timeout_seconds)
            finally:
                worker.kill()
