"""The place where `rdq_runner.otel` joins a submit, so that producers need not import it."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Any
from uuid import UUID

Tracer = Callable[[str, list[dict[str, Any]]], AbstractContextManager[list[UUID]]]

sending: Tracer = lambda queue, tasks: nullcontext([])  # noqa: E731
"""Entered around each submit, with the queue and the fields of the tasks.

It may replace their headers. The submit adds the ids of the tasks to the list that it yields.
"""
