"""The steps that scenarios are written in.

A worker fails because of something that has happened, or because something has still not happened
after a generous timeout. Short pauses only give a wrong worker the chance to show its mistake. So a
busy machine can hide a mistake, but does not fail a correct worker.
"""

import asyncio
import inspect
import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final
from uuid import UUID, uuid4

from rdq_admin.certify.network import Proxy, Run, Site
from rdq_admin.certify.process import Worker
from rdq_admin.certify.scratch import Queue

_LOOK_SECONDS: Final = 0.04
_QUIET_SECONDS: Final = 0.3
_START_SECONDS: Final = 40.0
"""The time that a worker gets for its start, on top of the timeout."""


class Mistake(Exception):
    """What the worker got wrong, as the rest of a sentence that begins with "The worker"."""


@dataclass(frozen=True)
class Trial:
    """One worker process, with everything around it."""

    queue: Queue
    proxy: Proxy
    site: Site
    worker: Worker
    timeout_seconds: float

    async def until(self, condition: Callable[[], object], duty: str) -> None:
        """Wait until `condition`, which may be async, returns something true.

        :param duty: completes the sentence "The worker did not …".
        """
        # Counts looks instead of seconds, so that the wait grows with the load of the machine.
        for _ in range(math.ceil(self.timeout_seconds / _LOOK_SECONDS)):
            ending = self.worker.ending()
            result = condition()
            if await result if inspect.isawaitable(result) else result:
                return
            if ending:
                raise Mistake(f"{ending}, and did not {duty}.")
            await asyncio.sleep(_LOOK_SECONDS)
        raise Mistake(f"did not {duty} (waited {self.timeout_seconds:g} s).")

    async def settle(self) -> None:
        """Give the worker a moment to finish its calls and fall asleep. It need not do so."""
        for _ in range(3):
            answers = self.proxy.answers
            await asyncio.sleep(_QUIET_SECONDS)
            if self.proxy.answers == answers:
                return

    def starting(self) -> "Trial":
        """Return this trial with enough patience for the start of a process."""
        return replace(self, timeout_seconds=self.timeout_seconds + _START_SECONDS)

    async def submit(
        self, handler: str = "fetch", delay_seconds: float = 0, lane: str | None = None
    ) -> UUID:
        task = uuid4()
        await self.queue.submit(task, handler, self.site.url(task), delay_seconds, lane)
        return task

    async def running(self, task: UUID, duty: str = "run a due task", number: int = 1) -> Run:
        """Wait for a run of the task's handler, by default the first."""
        runs = self.site.runs[task]
        await self.until(lambda: len(runs) >= number, duty)
        return runs[number - 1]

    async def begin(self) -> tuple[UUID, Run]:
        """Submit a task, and wait until its handler runs."""
        task = await self.submit()
        return task, await self.running(task)

    async def recorded(self, task: UUID, *expected: str, duty: str) -> None:
        """Wait until the history of a task begins with these outcomes."""

        async def is_recorded() -> bool:
            runs = len(self.site.runs[task])
            found = tuple(await self.queue.outcomes(task))
            if found[: len(expected)] != expected[: len(found)]:
                history = f"{', '.join(found)} instead of {', '.join(expected)}"
                raise Mistake(f"did not {duty}: the task's history has {history}.")
            if runs > len(found) + 1:
                raise Mistake("ran a handler again without a new claim.")
            return len(found) >= len(expected)

        await self.until(is_recorded, duty)

    async def works(self, duty: str, task: UUID | None = None) -> None:
        """See a task through to its success, by default a new one."""
        task = task or await self.submit()
        (await self.running(task, duty)).end()
        await self.recorded(task, "SUCCEEDED", duty="report a success")
