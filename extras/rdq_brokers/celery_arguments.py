"""Finds the arguments that a Celery task was first sent, although it has changed them in place.

Celery sends such changes to its own retries, and a task may count on that. So they stay, and the
first arguments travel beside them in a header, for the dead letter.
"""

import pickle
import zlib
from base64 import b64decode, b64encode
from contextlib import suppress
from typing import Any, Final

import celery
from kombu import serialization

HEADER: Final = "rdq_first_call"
# All headers must fit into one frame of RabbitMQ, which by default has 128 kB.
_MOST_HEADER_BYTES: Final = 32_000
_IN_BODY: Final = ("args", "kwargs", "callbacks", "errbacks", "chord")


def remember(request: Any) -> None:
    """Note the arguments before the task runs. The pickle never leaves this process."""
    with suppress(Exception):  # an application's own serializer may make any object
        request.rdq_arguments = pickle.dumps((request.args, request.kwargs))


def for_retry(task: celery.Task, request: Any) -> str | None:
    """Return the header for a retry of the same call, or None if it needs none or has no room."""
    with suppress(Exception):  # Celery's retry must not fail for this
        if _first_arguments(task, request.id, request.get(HEADER)):
            return str(request.get(HEADER))
        if pickle.dumps((request.args, request.kwargs)) == request.rdq_arguments:
            return None
        content_type, _, data = serialization.dumps(
            [task.name, request.id, *pickle.loads(request.rdq_arguments)], task.serializer
        )
        packed = b64encode(zlib.compress(data.encode() if isinstance(data, str) else data))
        if len(packed) <= _MOST_HEADER_BYTES:
            return f"{content_type} {packed.decode()}"
    return None


def as_sent(request: Any) -> dict[str, Any]:
    """Return the call of a worker's request. The task may have shared all that was decoded."""
    message = request.message
    body = serialization.loads(
        message.body, message.content_type, message.content_encoding, accept=message.accept
    )
    if isinstance(body, dict):  # version 1 of the protocol
        call = {**body, **request.request_dict, **{n: body[n] for n in _IN_BODY if n in body}}
    else:
        call = {**request.request_dict, **(body[2] or {}), "args": body[0], "kwargs": body[1]}
    return {**call, **_first_arguments(request.task, request.id, call.get(HEADER))}


def _first_arguments(task: celery.Task, task_id: str, header: str | None) -> dict[str, Any]:
    """Read the header, unless it is malformed, or another task has passed its headers on."""
    with suppress(Exception):
        content_type, packed = (header or "").split()
        accepted = serialization.prepare_accept_content(task.app.conf.accept_content)
        data = zlib.decompress(b64decode(packed))
        *owner, args, kwargs = serialization.loads(data, content_type, "binary", accept=accepted)
        if owner == [task.name, task_id]:
            return {"args": args, "kwargs": kwargs}
    return {}
