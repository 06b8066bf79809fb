"""The task that a handler gets, and its cancellation."""

import asyncio
import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any
from uuid import UUID

from rdq_runner.database.rows import Claim
from rdq_runner.tasks.outcomes import Cancelled, MalformedPayload
from rdq_runner.tasks.saved_values import MemoryStore, Store, as_json


class AttemptState:
    """What rdq keeps for one attempt; see `state_of`."""

    store: Store | None = None
    context: Context | None = None
    notes: dict[str, str | None] | None = None


class Cancellation:
    """A flag that asks a handler to stop, and what the handler has learnt of it.

    `is_set`, `wait` and `then` are for the application. While the handler's function runs, they
    note that it was told. rdq itself uses `is_requested` and `on_request`.

    There is one for each task and hardly any is ever used, so it creates its event only when
    needed.
    """

    __slots__ = (
        "__weakref__",
        "_actions",
        "_attempt",
        "_claim",
        "_event",
        "_is_released",
        "_lock",
        "_open_store",
        "has_begun",
        "is_in_handler",
        "is_requested",
        "shares_loop",
        "was_told",
    )

    def __init__(self) -> None:
        self.is_requested = False
        self.has_begun = False
        """The handler's own code has started, so its work may have had an effect."""
        self.is_in_handler = False
        """The handler's function runs. Its hooks run before and after that."""
        self.was_told = False
        """The handler knows that it should stop, so its return does not say that it is done."""
        self.shares_loop = False
        """The handler runs on the application's event loop, which may cancel it at a shutdown."""
        self._is_released = False
        self._lock = threading.Lock()
        self._actions: list[Callable[[], object]] = []
        self._event: threading.Event | None = None
        self._attempt: AttemptState | None = None
        self._claim: Claim | None = None
        self._open_store: OpenStore | None = None

    def is_set(self) -> bool:
        """Whether the flag is set."""
        if is_requested := self.is_requested:
            self.note_told()
        return is_requested

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until the flag is set, at most for `timeout` seconds; return whether it is."""
        with self._lock:
            event = self._event = self._event or threading.Event()
        if not self.is_requested:
            event.wait(timeout)
        return self.is_set()

    def then(self, act: Callable[[], object]) -> None:
        """Call `act` once the flag is set, or now if it is.

        The thread that sets the flag makes the call, so `act` must be quick.
        """
        if self.is_in_handler:
            self.on_request(self.note_told)
        self.on_request(act)

    def on_request(self, act: Callable[[], object]) -> None:
        """Do as `then`, for a call of which the handler learns nothing."""
        with self._lock:
            if not self.is_requested:
                self._actions.append(act)
                return
        act()

    def set(self) -> None:
        """Set the flag, wake the threads that wait, and make the calls that `then` has noted."""
        with self._lock:
            self.is_requested = True
            actions, self._actions = self._actions, []
        if self._event:
            self._event.set()
        for act in actions:
            act()

    def note_told(self) -> None:
        """Note that the application is told to stop. It counts only while the handler runs."""
        if self.is_in_handler:
            self.was_told = True

    def begin(self) -> None:
        """Note that the handler's own code starts.

        :raises Cancelled: the task is released already, as one whose handler has not begun.
        """
        with self._lock:
            if self._is_released:
                raise Cancelled("the task was handed back before its handler began")
            self.has_begun = True

    def note_released(self) -> None:
        """Keep a handler that has not begun from beginning, so that the release is truthful."""
        with self._lock:
            self._is_released = True


OpenStore = Callable[[Claim, Cancellation], Store]


@dataclass(frozen=True, kw_only=True)
class Task:
    """One attempt at a task, as a handler gets it.

    Its `repr` leaves out the payload and the headers, which may hold secrets.
    """

    id: UUID
    """Stays the same through all attempts and redrives, so it can be an idempotency key."""
    queue: str
    handler: str
    payload: bytes = field(repr=False)
    """The bytes that were submitted; see `text` and `json`."""
    content_type: str = "text/plain; charset=utf-8"
    headers: dict[str, str] = field(default_factory=dict, repr=False)
    lane: str | None = None
    """The lane of the task, such as a tenant or a destination; None if it has none."""
    handler_version: str | None = None
    """The version of the handler that the task was submitted for, if any."""
    attempt_no: int = 1
    """The number of this attempt in the task's whole history, from 1."""
    attempt_count: int = 1
    """How much of ``max_attempts`` is spent, this attempt included. The count starts again with
    each redrive, and with an attempt that saves a new checkpoint, so it does not foretell a batch's
    last attempt. Attempts that were handed back do not count."""
    redrive_count: int = 0
    """How often the task has been redriven."""
    created_at: datetime | None = None
    give_up_at: datetime | None = None
    """The deadline, after which no further attempt starts; None if there is none."""
    cancellation: Cancellation = field(default_factory=Cancellation, repr=False, compare=False)

    @classmethod
    def of(cls, claim: Claim) -> "Task":
        """Return the task of a claim."""
        task = cls.__new__(cls)
        # The constructor of a frozen dataclass sets each field by itself, which takes three times
        # as long.
        fields = {
            "id": claim.task_id,
            "queue": claim.queue,
            "handler": claim.handler,
            "payload": claim.payload,
            "content_type": claim.content_type,
            "headers": claim.headers or {},
            "lane": claim.lane,
            "handler_version": claim.handler_version,
            "attempt_no": claim.attempt_no,
            "attempt_count": claim.attempt_count,
            "redrive_count": claim.redrive_count,
            "created_at": claim.created_at,
            "give_up_at": claim.give_up_at,
            "cancellation": Cancellation(),
        }
        object.__setattr__(task, "__dict__", fields)
        return task

    @property
    def text(self) -> str:
        """The payload, decoded as UTF-8.

        :raises MalformedPayload: the payload is not UTF-8. If the handler does not catch this, the
            task becomes a dead letter at once.
        """
        try:
            return self.payload.decode()
        except UnicodeDecodeError as error:
            raise MalformedPayload(f"the payload is not UTF-8: {error}") from error

    def json(self) -> Any:
        """Return the payload, parsed as JSON.

        :raises MalformedPayload: the payload is not JSON, or is nested too deeply. If the handler
            does not catch this, the task becomes a dead letter at once.
        """
        try:
            return json.loads(self.payload)
        except (ValueError, RecursionError) as error:
            raise MalformedPayload(f"the payload is not JSON: {error}") from error

    def checkpoint(self) -> Any:
        """Return what this or an earlier attempt has saved last; None only if there is nothing.

        Each call asks the database. It waits and raises as `save_checkpoint` does.
        """
        with _telling(self) as store:
            return json.loads(store.call("load_checkpoint") or "null")

    def save_checkpoint(self, value: object) -> None:
        """Store how far the task has got, for its later attempts. It is committed on return.

        Commit your own writes first. The work between the last save and a crash is done again.

        A save waits through about a minute of a database outage. It still works while the runner
        shuts down, so call `heartbeat` after it to stop there. A task that you have built
        yourself, as in a unit test, keeps its checkpoint in memory. So does a copy that has a new
        ``cancellation``.

        :param value: JSON of at most 64 KiB, whose keys are strings. None clears the checkpoint.
        :raises CheckpointRefused: the value is anything else, or the handler is transactional. If
            the handler does not catch this, the task becomes a dead letter at once.
        :raises Cancelled: the attempt no longer holds the task, as after a timeout or a cancel. Or
            the outage has lasted, and the task is handed back. Let it end the handler.
        :raises Transient: the runner's role may not call the function.
        """
        with _telling(self) as store:
            store.call("save_checkpoint", as_json(value))

    async def checkpoint_async(self) -> Any:
        """Return the `checkpoint` without blocking the event loop."""
        with _telling(self) as store:
            return json.loads(await store.call_async("load_checkpoint") or "null")

    async def save_checkpoint_async(self, value: object) -> None:
        """Save like `save_checkpoint`, without blocking the event loop."""
        with _telling(self) as store:
            await store.call_async("save_checkpoint", as_json(value))

    @property
    def cancelled(self) -> bool:
        """Whether the handler should stop.

        The reason is a shutdown of the runner, a timeout, a cancel, or a lost lease, after which
        another runner may have the task.

        A handler that has been told to stop and then returns has not succeeded: its task is handed
        back, and its transaction rolled back. It is told when this is true for it, when
        `until_cancelled` ends, and when it gets `Cancelled` or the runner's ``CancelledError``. So
        look before a step, and not after the last. What a hook reads before or after the handler
        does not count.

        After a cancel or a reclaim, a handler that has not ended within the runner's ``grace`` is
        interrupted as after a timeout. A lease that has only expired in an outage interrupts
        nothing, because the result may still count.
        """
        return self.cancellation.is_set()

    def heartbeat(self) -> None:
        """Stop the handler here if the task is cancelled.

        Call it between the steps of a long handler. The lease does not depend on it: the runner
        renews the lease for as long as the handler runs.

        :raises Cancelled: the task is cancelled. It is handed back, which costs it no attempt, even
            if the handler catches this and returns.
        """
        if self.cancelled:
            raise Cancelled("the task is cancelled")

    async def until_cancelled(self) -> None:
        """Wait until the task is cancelled. For async handlers."""
        loop = asyncio.get_running_loop()
        done = asyncio.Event()

        def tell() -> None:
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(done.set)

        self.cancellation.on_request(tell)
        await done.wait()
        self.cancellation.note_told()


@contextmanager
def _telling(task: Task) -> Iterator[Store]:
    """Lend the store of a task, and note if that tells the handler to stop."""
    try:
        yield store_of(task)
    except Cancelled:
        task.cancellation.note_told()
        raise


def state_of(task: Task) -> AttemptState:
    """Return the state of a task's attempt, which the copies of the task share.

    It hangs on the cancellation, because applications pickle, log and pass on every other field.
    """
    owner = task.cancellation
    with owner._lock:
        if owner._attempt is None:
            owner._attempt = AttemptState()
        return owner._attempt


def store_of(task: Task) -> Store:
    """Return where a task keeps its values, as for ``call("save_result", json, problem)``."""
    owner, state = task.cancellation, state_of(task)
    with owner._lock:
        if state.store is None:
            claim, open_store = owner._claim, owner._open_store
            state.store = open_store(claim, owner) if claim and open_store else MemoryStore()
        return state.store


def opened_store(task: Task) -> Store | None:
    """Return the store of a task without making one."""
    state = task.cancellation._attempt
    return None if state is None else state.store


def offer_store(task: Task, claim: Claim, open_store: OpenStore) -> None:
    """Say how to make a task's store if its handler asks. Most never do, and so pay for none."""
    task.cancellation._claim, task.cancellation._open_store = claim, open_store


def set_store(task: Task, store: Store) -> None:
    """Say where a task keeps its values, before its handler gets it."""
    state_of(task).store = store
