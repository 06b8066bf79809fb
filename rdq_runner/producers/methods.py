"""Gives a handler that knows its queue the methods ``submit`` and ``submit_async``."""

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, NoReturn, Protocol, Unpack
from uuid import UUID

from rdq_runner.producers.submit import JSON, Submission, TaskOptions, with_unset
from rdq_runner.tasks import payload_types
from rdq_runner.tasks.calls import named_after


class QueuedHandler[**P, R, T_contra](Protocol):
    """A function that was registered with a `queue`. It can still be called as before.

    A typed payload is plain JSON, so any language can submit it. Write decimals as strings there,
    because a JSON number keeps only about 15 digits. A ``datetime`` keeps its offset, but not its
    time zone.

    `submit` reads the JSON back, and refuses it if the handler would get other objects than you
    gave. JSON does not name classes, so declare a subclass in a union, and give members with the
    same fields a ``Literal`` field that tells them apart. It also refuses a ``SecretStr``, an
    excluded or private attribute that you have set, and a tuple that would arrive as a list. A
    value may change its type if it stays equal, as ``1`` does in a ``float`` field.

    Defaults are written out, and the header ``rdq-unset`` notes which fields of models were unset.
    So ``model_fields_set`` and ``exclude_unset`` give the handler what they gave you.
    """

    __name__: str
    __qualname__: str

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R: ...

    def submit(
        self,
        connection: object,
        payload: T_contra,
        *,
        queue: str | None = None,
        **options: Unpack[TaskOptions],
    ) -> UUID:
        """Submit a task for this handler and its `version`, as `rdq_runner.submit` does.

        :param queue: instead of the queue that the handler was registered with.
        :raises TypeError: the payload is not of the type that the handler declares.
        :raises ValueError: a field of it does not fit, or would not reach the handler as it is.
        """
        ...

    async def submit_async(
        self,
        connection: object,
        payload: T_contra,
        *,
        queue: str | None = None,
        **options: Unpack[TaskOptions],
    ) -> UUID:
        """Submit a task like `submit`, on an asynchronous connection."""
        ...


@dataclass(frozen=True)
class Producer:
    """Submits the tasks of one handler; `kind` is the type of its payload, if it declares one."""

    queue: str
    handler: str
    version: str | None
    kind: Any

    def attached_to(self, function: Callable[..., object]) -> Any:
        """Add the methods to the function itself, so that it is pickled and inspected as before.

        Any other callable is wrapped, and so is a function that has such methods already.
        """
        if not inspect.isfunction(function) or getattr(function, "submit", _refuse) is not _refuse:
            function = named_after(function, partial(function))
        vars(function).update(submit=self.submit, submit_async=self.submit_async)
        return function

    def submit(self, connection: object, payload: Any, **options: Any) -> UUID:
        """See `QueuedHandler.submit`."""
        return self._submission(payload, options).send(connection)

    async def submit_async(self, connection: object, payload: Any, **options: Any) -> UUID:
        """See `QueuedHandler.submit_async`."""
        return await self._submission(payload, options).send_async(connection)

    def _submission(self, payload: Any, options: Any) -> Submission:
        queue = options.pop("queue", None)
        if options.get("handler_version") is None:
            options["handler_version"] = self.version
        if self.kind is not None:
            given, payload = payload, payload_types.written(self.kind, payload)
            unset = payload_types.unset_in(self.kind, given, payload)
            options["headers"] = with_unset(options.get("headers"), unset)
            options["content_type"] = options.get("content_type") or JSON
        return Submission(self.queue if queue is None else queue, self.handler, payload, options)


def without_queue(function: Callable[..., object]) -> Callable[..., object]:
    """Give a function that has no queue methods which say so. Other callables stay as they are."""
    if inspect.isfunction(function):
        for method in ("submit", "submit_async"):
            vars(function).setdefault(method, _refuse)
    return function


def _refuse(*_: object, **__: object) -> NoReturn:
    raise AttributeError(
        "this handler cannot submit, because it has no queue: register it with"
        ' @handlers.handler(name, queue="…"), or call rdq_runner.submit'
    )
