"""A handler with its options."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Literal

from rdq_runner.tasks.hooks import Hook
from rdq_runner.tasks.outcomes import ErrorClass
from rdq_runner.tasks.task import Task

# The parameters of a handler are checked when it is registered: a task, then its payload if it
# declares one, then a connection if it is transactional.
Handler = Callable[..., object]
Isolation = Literal["thread", "process"]


@dataclass(frozen=True, kw_only=True)
class Registration:
    """A handler with the options of `Handlers.handler`; `timeout` is in seconds."""

    name: str
    function: Handler
    is_async: bool
    queue: str | None = None
    concurrency: int | None = None
    timeout: float | None = None
    isolation: Isolation = "thread"
    transactional: bool = False
    errors: Mapping[type[BaseException], ErrorClass] = field(default_factory=dict)
    version: str | None = None
    memory_limit: int | None = None
    hooks: tuple[Hook, ...] = ()
    http_errors: Mapping[int, ErrorClass] | None = None
    keeps_error: bool = False
    policy: Mapping[str, object] = field(default_factory=dict)
    classed_like: "Callable[[Task], Registration] | None" = None

    def for_errors(self, task: Task) -> "Registration":
        """Return the handler whose `errors` and `http_errors` apply to a task; usually this one."""
        return self.classed_like(task) if self.classed_like else self
