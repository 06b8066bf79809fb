"""The registry of handlers: functions that run tasks, with their names and options."""

import importlib
import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from typing import (
    Any,
    Concatenate,
    Final,
    Literal,
    Unpack,
    get_args,
    overload,
)

from rdq_runner.producers.connections import async_sender, sender
from rdq_runner.producers.functions import Calls, FunctionDecorator
from rdq_runner.producers.guarded_work import check_route
from rdq_runner.producers.methods import Producer, QueuedHandler, without_queue
from rdq_runner.producers.submit import Payload, patience_of
from rdq_runner.tasks.arguments import TypedArguments, signature_of
from rdq_runner.tasks.attempt_context import KeepContext
from rdq_runner.tasks.attempts import failure_of
from rdq_runner.tasks.events import DeadEvent, Event, as_handler
from rdq_runner.tasks.handler_policies import HandlerPolicy, given_policy
from rdq_runner.tasks.hooks import Hook, name_of
from rdq_runner.tasks.names import NAME, check_name
from rdq_runner.tasks.outcomes import ErrorClass
from rdq_runner.tasks.payload_types import with_payload
from rdq_runner.tasks.registration import Handler, Isolation, Registration
from rdq_runner.tasks.reports import AfterHook
from rdq_runner.tasks.task import Task

# Ten years, as in SQL. Python limits how long a thread can wait for a lock.
_LONGEST_TIMEOUT_SECONDS: Final = 315_576_000


class HandlersError(Exception):
    """Handlers cannot be loaded, or not in the way that they are registered for.

    ``--handlers`` does not name a `Handlers` object, a handler with
    ``isolation="process"`` cannot be imported by a child process, or gevent or eventlet has patched
    the threads in a way that the runner cannot work with.
    """


class _FunctionOptions(HandlerPolicy, total=False):
    """The options of `Handlers.handler` that `Handlers.function` has too."""

    concurrency: int | None
    timeout: float | timedelta | None
    isolation: Isolation
    errors: Mapping[type[BaseException], ErrorClass] | None
    http_errors: bool | Mapping[int, ErrorClass]
    version: str | None
    memory_limit: int | None


class _Options(_FunctionOptions, total=False):
    """The options of `Handlers.handler` that do not affect the type of the function."""

    session: Callable[..., object] | None


class Handlers(Mapping[str, Handler]):
    """The handlers of a runner, by name::

        handlers = Handlers()

        @handlers.handler("charge")
        def charge(task: Task) -> None:
            ...

    An attempt succeeds when the handler returns, and fails when it raises. If it returns a future,
    or an async handler returns an awaitable, the result of that counts. If it returns a generator,
    or a plain handler returns a coroutine, the attempt fails with a `TypeError`. If it returns
    after it was told to stop, its task is handed back; see `Task.cancelled`.

    Any other return value is ignored. Each attempt has its own context variables. If a handler
    calls ``fork``, only the original process decides the outcome.
    """

    def __init__(self) -> None:
        self._registrations: dict[str, Registration] = {}
        self._outer_hooks: tuple[Hook, ...] = ()
        self._hooks: tuple[Hook, ...] = ()
        self._inner_hooks: tuple[Hook, ...] = ()
        self._after: tuple[AfterHook, ...] = ()
        self._further_queues: set[str] = set()

    @overload
    def handler[F: Callable[[Task], object]](
        self, name: str, *, transactional: Literal[False] = False, **options: Unpack[_Options]
    ) -> Callable[[F], F]: ...

    @overload
    def handler[H: Handler](
        self, name: str, *, transactional: bool, **options: Unpack[_Options]
    ) -> Callable[[H], H]: ...

    @overload
    def handler[**P, R](
        self, name: str, *, queue: str, transactional: bool = False, **options: Unpack[_Options]
    ) -> Callable[[Callable[P, R]], QueuedHandler[P, R, Payload]]: ...

    @overload
    def handler[T, **P, R](
        self,
        name: str,
        *,
        payload: type[T],
        transactional: bool = False,
        **options: Unpack[_Options],
    ) -> Callable[[Callable[Concatenate[Task, T, P], R]], Callable[Concatenate[Task, T, P], R]]: ...

    @overload
    def handler[T, **P, R](
        self,
        name: str,
        *,
        queue: str,
        payload: type[T],
        transactional: bool = False,
        **options: Unpack[_Options],
    ) -> Callable[
        [Callable[Concatenate[Task, T, P], R]], QueuedHandler[Concatenate[Task, T, P], R, T]
    ]: ...

    def handler(
        self,
        name: str,
        *,
        queue: str | None = None,
        payload: type[Any] | None = None,
        concurrency: int | None = None,
        timeout: float | timedelta | None = None,
        isolation: Isolation = "thread",
        transactional: bool = False,
        session: Callable[..., object] | None = None,
        errors: Mapping[type[BaseException], ErrorClass] | None = None,
        http_errors: bool | Mapping[int, ErrorClass] = False,
        version: str | None = None,
        memory_limit: int | None = None,
        **policy: Unpack[HandlerPolicy],
    ) -> Callable[[Any], Any]:
        """Register a function, plain or async, that takes a `Task`.

        **In a child process:**

        - The child is a new interpreter. Define the handler and its hooks at the top level of a
          module other than ``__main__``, and configure logging there. If the import fails, as
          during a deploy, the task is released.
        - Async and transactional handlers cannot be isolated. Beyond `memory_limit`, allocations
          raise ``MemoryError``.
        - Children are reused for 1,000 attempts. They end if the runner is killed; outside Linux,
          not while C code holds the GIL.
        - A child ignores SIGTERM and SIGINT, and the runner kills its whole process group. A
          program that you start with ``start_new_session=True`` escapes that, so end it yourself.

        **In a transaction:**

        - An async handler gets an ``AsyncConnection``. Do not commit, and keep the transaction
          short. Nested ``connection.transaction()`` blocks are savepoints.
        - An exception, a timeout, a lost lease or a failed commit rolls everything back, except
          sequences and work on other connections.
        - The isolation level is read committed, unless you begin with ``set transaction isolation
          level``. Session settings are reset after each attempt.
        - A broken connection counts like one that was never made, so it is ``TRANSIENT``; see
          `HandlerError`. If another session has locked the task, the work is rolled back and the
          task released.
        - Set a `timeout`: statements may take any time while the lease is held, and a silently
          dropped connection looks like a slow statement.

        **With a session,** which needs SQLAlchemy 2.0.41 or newer:

        - Pending objects are flushed when the handler returns. If it raises, even work before a
          ``commit()`` is rolled back.
        - ``commit()`` releases a savepoint. ``after_commit`` listeners run, although nobody else
          sees the work yet.
        - ``rollback()`` discards the work since the last ``commit()``, and the task can still
          succeed. ``close()``, ``reset()`` and leaving ``with session:`` do nothing, not even a
          rollback.
        - The attempt fails if the handler ends ``session.connection()`` or its transaction, or
          binds another engine. Never send ``commit`` or ``rollback`` as SQL text, which the runner
          cannot prevent.
        - A ``sessionmaker`` keeps its options and listeners. Your engine's role, options and
          listeners do not apply, and the isolation level cannot change.

        :param name: the name under which tasks are submitted.
        :param queue: gives the function the methods of `QueuedHandler`, which submit to this queue.
            A runner that is given no queues serves it. The handler still runs the tasks of any
            queue.
        :param payload: a dataclass or a Pydantic model. The function is called with an object of it
            after the task, and a payload that does not fit is a `MalformedPayload`. It needs the
            extra ``pydantic``.
        :param concurrency: how many tasks of this handler may run at once in a runner. None sets no
            limit of its own.
        :param timeout: in seconds or as a timedelta. None means the queue's ``handler_timeout``.
        :param isolation: "process" runs the handler in a child process. A crash there costs only
            one attempt, and a handler that exceeds its timeout is killed.
        :param transactional: call the function with a psycopg connection as its last argument.
            What it does there is committed together with the completion of the task, or not at all.
        :param session: call a transactional function with a SQLAlchemy session instead of the
            connection. Give ``Session`` or a ``sessionmaker``; for an async function,
            ``AsyncSession`` or an ``async_sessionmaker``.
        :param errors: the error class, such as "PERMANENT", of exceptions that the handler raises.
            For an exception that is not listed, its nearest listed base class counts.
        :param http_errors: class the HTTP errors of requests, httpx, httpx2, aiohttp and urllib by
            their status, as for callbacks, and obey a request to wait. Instead of True, give the
            statuses that have another class, such as ``{404: "TRANSIENT"}``.
        :param version: the version of the handler. The queue's ``on_version_mismatch`` decides
            about a task that was submitted with another ``handler_version``.
        :param memory_limit: how many bytes of address space the child process may use.
        :param policy: how often and when its tasks are retried; see `HandlerPolicy`.
        :raises ValueError: the name is invalid or taken, or an option has an impossible value.
        :raises TypeError: the function cannot be called with these arguments, or is a generator;
            or `session`, `payload` or a hook does not fit it.
        """
        if callable(name):
            raise TypeError('a handler needs a name: write @handlers.handler("name")')
        check_name("handler", name)
        if queue is not None and not (isinstance(queue, str) and NAME.fullmatch(queue)):
            raise ValueError(f"handler {name!r}: {queue!r} is not the name of a queue")
        if not isinstance(http_errors, bool | Mapping):
            raise TypeError(f"handler {name!r}: http_errors must be True, False or a dict")
        statuses = {} if isinstance(http_errors, bool) else dict(http_errors)
        if session is not None and not transactional:
            raise ValueError(f"handler {name!r}: a session needs transactional=True too")
        own_policy = given_policy(name, policy)
        seconds = timeout.total_seconds() if isinstance(timeout, timedelta) else timeout

        def register(function: Handler) -> object:
            if name in self._registrations:
                raise ValueError(f"handler {name!r} is registered twice")
            registration = Registration(
                name=name,
                function=function,
                is_async=_is_async(function),
                queue=queue,
                concurrency=concurrency,
                timeout=seconds,
                isolation=isolation,
                transactional=transactional,
                errors=dict(errors or {}),
                version=version,
                memory_limit=memory_limit,
                hooks=self._all_around(),
                http_errors=None if http_errors is False else statuses,
                keeps_error=bool(self._after),
                policy=own_policy,
            )
            _check_function(registration, takes_payload=payload is not None)
            for complaint in _complaints(registration):
                raise ValueError(f"handler {name!r}: {complaint}")
            for hook in self._hooks:
                _check_fit(hook, registration)
            adapted = function if payload is None else with_payload(function, payload)
            if session is not None:
                from rdq_runner.tasks.orm_sessions import with_session

                adapted = with_session(adapted, session, registration.is_async)
            self._registrations[name] = replace(registration, function=adapted)
            if queue is None:
                return without_queue(function)
            return Producer(queue, name, version, payload).attached_to(function)

        return register

    def function(
        self,
        name: str,
        *,
        queue: str,
        connection: object,
        wait_for_database: float | timedelta | None = None,
        **options: Unpack[_FunctionOptions],
    ) -> FunctionDecorator:
        """Make a function, plain or async, its own handler and guard: a `GuardedFunction`.

        A call runs at once, and becomes a task only if it fails. The payload is a JSON object of
        the arguments by name, typed by their annotations. It needs the extra ``pydantic``.

        :param name: the name of the handler. It is stored, so keep it when you rename the function.
        :param queue: the queue of its tasks.
        :param connection: where a failed call is stored, as for `guard`, or for `guard_async` if
            the function is async. Usually that is a connection string. A successful call does not
            use it.
        :param wait_for_database: how long a failed call waits in an outage, as in `TaskOptions`.
        :param options: as for `handler`. `errors`, `http_errors` and `version` count for the first
            call too. `timeout`, `concurrency`, `isolation` and `memory_limit` apply only in a
            runner, as hooks do. A `HandlerPolicy` is for the task that a failed call becomes.
        :raises TypeError: an argument has no annotation, or a type or a default that cannot be
            stored; the function is a generator; or `connection` does not fit it.
        :raises ValueError: as for `handler`.
        """
        check_route(queue, name)
        patience = patience_of(wait_for_database)
        for option in options.keys() - _FunctionOptions.__optional_keys__:
            raise TypeError(f"function {name!r} has no option {option!r}")

        def register(function: Handler) -> Any:
            _refuse_generator(name, function)
            is_async = _is_async(function)
            try:
                (async_sender if is_async else sender)(connection)
            except TypeError as error:
                kind = "an asynchronous" if is_async else "a synchronous"
                raise TypeError(
                    f"function {name!r} needs {kind} connection or pool, or a connection string"
                ) from error
            calls = Calls(
                function,
                is_async,
                TypedArguments(name, function),
                queue,
                name,
                connection,
                describe=lambda error: failure_of(error, self.registration(name)),
                options={"handler_version": options.get("version"), "wait_for_database": patience},
            )
            guarded = calls.guarded()
            self.handler(name, **options)(calls.handler(guarded))
            self._registrations[name] = replace(self.registration(name), queue=queue)
            return guarded

        return register

    def on_dead[D: Callable[[DeadEvent], object]](self, function: D) -> D:
        """Register a function, plain or async, that takes the `DeadEvent` of a task that died.

        It becomes a handler with the function's name, which the queue setting ``on_dead`` can name.
        For the options of `handler`, register a usual handler that calls ``DeadEvent.of(task)``.

        :raises ValueError: the name is invalid or taken.
        :raises TypeError: the function cannot be called with one event.
        """
        self._on(function, DeadEvent)
        return function

    def on_event[E: Callable[[Event], object]](self, function: E) -> E:
        """Register a function that takes an `Event`, as `on_dead` does, for ``on_event``."""
        self._on(function, Event)
        return function

    def _on(self, function: Handler, expected: type[Event]) -> None:
        if not callable(function):
            raise TypeError("on_dead and on_event take no name: the function's own is used")
        name = function.__name__
        _check_call(f"handler {name!r}", function, "one event")
        self.handler(name)(as_handler(function, expected))

    def around[K: Hook](self, hook: K) -> K:
        """Register a hook: a function that takes a `Task` and returns a context manager::

            @handlers.around
            @contextmanager
            def tidy(task: Task) -> Iterator[None]:
                try:
                    yield
                finally:
                    ...

        It is entered around each attempt of every handler, in the thread, event loop or child
        process in which the handler runs. The first hook is the outermost. Register hooks before
        you create the runner. Registering a hook again changes nothing.

        An exception that a hook raises fails the attempt, unless a transactional handler has
        already committed. A hook cannot suppress an exception. It also sees a `Snooze`, and
        `Cancelled` if the handler was told to stop, so a hook that reports errors should leave
        those out.

        **In detail:**

        - Hooks do not run for callbacks.
        - A plain hook must not block the loop of async handlers. For a mix of plain and async
          handlers, it can return an object that supports both ``with`` and ``async with``.
        - Hooks are outside a handler's transaction, so they see a failed commit, but not the
          rollback after a lost lease.
        - A timeout includes the time in hooks. The hooks of a coroutine see a ``CancelledError``. A
          thread leaves its hooks only when the handler ends, and a killed child never does.

        :param hook: for an async handler, it may also return an async context manager.
        :raises TypeError: `hook` is not such a function, or it is async and a handler is not.
        """
        _check_hook(hook)
        for handler in self.registrations():
            _check_fit(hook, handler)
        if hook not in self._hooks:
            self._hooks += (hook,)
        self._apply_hooks()
        return hook

    def after[A: AfterHook](self, hook: A) -> A:
        """Register a plain function that takes a `Task` and the `Report` of its attempt.

        It is called once the database has recorded a success or a failure, also that of a callback.
        Register it before you create the runner. Registering it again changes nothing.

        **In detail:**

        - It runs at most once for an attempt, and not if the runner dies first or the database's
          answer is lost. It does not run for a lost lease, or a death without a report, as by a
          deadline or a cancel. `on_dead` is durable.
        - After a `Snooze` or a release, it runs only if the task has died of it, with the
          ``error_type`` ``SNOOZED`` or ``RELEASED``.
        - Hooks share one thread, in the order of their registration and outside those of `around`.
          While they are 1,000 attempts behind, the runner claims nothing. A runner that stops gives
          them its grace period, and up to ten seconds more.
        - After the success of a handler that is not transactional, each hook gets a copy of the
          context variables as the handler and the hooks of `around` have left them. A callback and
          a child process leave none.
        - Otherwise it gets only Sentry's scope, so that it cannot commit half of an attempt's work.
          Take a tenant or a request id from the `Task`, and look up no session by it.
        - An exception of a hook is logged by its type, and changes nothing else.

        :raises TypeError: `hook` is not such a function.
        """
        _check_call(f"hook {name_of(hook)!r}", hook, "a task", "a report")
        if _is_async(hook) or inspect.isgeneratorfunction(hook) or inspect.isasyncgenfunction(hook):
            raise TypeError(f"hook {name_of(hook)!r} runs in a thread: give a plain function")
        if hook not in self._after:
            self._after += (hook,)
        self._apply_hooks()
        return hook

    def _all_around(self) -> tuple[Hook, ...]:
        if not self._after:
            return self._hooks
        return (*self._outer_hooks, KeepContext, *self._hooks, *self._inner_hooks)

    def _apply_hooks(self) -> None:
        for handler in self.registrations():
            self._registrations[handler.name] = replace(
                handler, hooks=self._all_around(), keeps_error=bool(self._after)
            )

    def registration(self, name: str) -> Registration:
        """Return a handler with its options.

        :raises KeyError: there is no handler with this name.
        """
        return self._registrations[name]

    def registrations(self) -> list[Registration]:
        """Return all handlers with their options."""
        return list(self._registrations.values())

    def limits(self) -> dict[str, int]:
        """Return the concurrency of each handler that has such a limit, by name."""
        return {
            handler.name: handler.concurrency
            for handler in self._registrations.values()
            if handler.concurrency is not None
        }

    def __getitem__(self, name: str) -> Handler:
        return self._registrations[name].function

    def __iter__(self) -> Iterator[str]:
        return iter(self._registrations)

    def __len__(self) -> int:
        return len(self._registrations)


integrations: Final[list[Callable[[Handlers], None]]] = []
"""Functions that add hooks to the handlers of every runner in this process, as for Sentry."""


def apply_integrations(handlers: Handlers) -> None:
    """Add the hooks of `integrations`. Doing so again changes nothing."""
    for instrument in integrations:
        instrument(handlers)


def add_own_hooks(handlers: Handlers, *, outer: Hook, inner: Hook, after: AfterHook) -> None:
    """Register hooks outside, inside and before the application's, unless they are registered."""
    if outer not in handlers._outer_hooks:
        handlers._outer_hooks = (outer, *handlers._outer_hooks)
        handlers._inner_hooks += (inner,)
        handlers._after = (after, *handlers._after)
        handlers._apply_hooks()


def add_first_hook(handlers: Handlers, hook: Hook) -> None:
    """Make a hook the first of `Handlers.around`, whether or not it is registered."""
    handlers._hooks = (hook, *(other for other in handlers._hooks if other is not hook))
    handlers._apply_hooks()


def after_hooks(handlers: Handlers) -> tuple[AfterHook, ...]:
    """Return the hooks of `Handlers.after`."""
    return handlers._after


def class_errors_like(handlers: Handlers, name: str, other: Callable[[Task], Registration]) -> None:
    """Let a function choose, for each task of a handler, whose options class its errors."""
    handlers._registrations[name] = replace(handlers.registration(name), classed_like=other)


def add_queues(handlers: Handlers, queues: Iterable[str]) -> None:
    """Name further queues through which a framework may send tasks to these handlers."""
    handlers._further_queues.update(queues)


def named_queues(handlers: Handlers) -> list[str]:
    """Return the queues that the handlers name.

    :raises ValueError: there is no handler, or one names no queue, so its tasks might never run.
    """
    queues = {each.queue for each in handlers.registrations() if each.queue}
    for each in handlers.registrations():
        if not each.queue:
            raise ValueError(f"handler {each.name!r} names no queue")
    if not queues:
        raise ValueError("there is no handler that names a queue")
    return sorted(queues | handlers._further_queues)


def load(source: str) -> Handlers:
    """Import and return the `Handlers` object that a string names.

    :param source: ``package.module:attribute``. Without the attribute it is the module's
        ``handlers``, or the only `Handlers` object in the module.
    :raises HandlersError: the module does not exist, or has no such object.
    :raises Exception: whatever the module raises when it is imported.
    """
    module_name, _, attribute = source.partition(":")
    try:
        module = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        # If the missing module is one that the handlers import, the original error explains it
        # best.
        if not f"{module_name}.".startswith(f"{error.name}."):
            raise
        raise HandlersError(f"there is no module {error.name!r} (looked for {source!r})") from error
    found = getattr(module, attribute or "handlers", None)
    if isinstance(found, Handlers):
        return found
    if attribute:
        raise HandlersError(f"{source!r} is not a Handlers object")
    # By identity, because one object may have several names in the module.
    candidates = {
        id(value): value for value in vars(module).values() if isinstance(value, Handlers)
    }
    if len(candidates) != 1:
        raise HandlersError(
            f"module {module_name!r} has {len(candidates) or 'no'} Handlers objects:"
            f" name one as {module_name}:attribute"
        )
    return candidates.popitem()[1]


def _is_async(function: Handler) -> bool:
    return any(
        inspect.iscoroutinefunction(candidate) for candidate in (function, type(function).__call__)
    )


def _refuse_generator(name: str, function: Handler) -> None:
    for candidate in (function, type(function).__call__):
        if inspect.isgeneratorfunction(candidate) or inspect.isasyncgenfunction(candidate):
            raise TypeError(f"handler {name!r} is a generator, which nobody would run")


def _check_function(handler: Registration, *, takes_payload: bool) -> None:
    _refuse_generator(handler.name, handler.function)
    arguments = (
        ["one task"] + ["a payload"] * takes_payload + ["a connection"] * handler.transactional
    )
    with suppress(ValueError):  # some builtins have no signature
        _check_call(f"handler {handler.name!r}", handler.function, *arguments)


def _check_call(who: str, function: Handler, *arguments: str) -> None:
    try:
        signature_of(function).bind(*arguments)
    except TypeError as error:
        raise TypeError(f"{who} cannot be called with {' and '.join(arguments)}: {error}") from None


def _check_hook(hook: Hook) -> None:
    name = name_of(hook)
    _check_call(f"hook {name!r}", hook, "one task")
    if _is_async(hook) or inspect.isgeneratorfunction(hook) or inspect.isasyncgenfunction(hook):
        raise TypeError(
            f"hook {name!r} does not return a context manager: let it yield once, and put"
            " @contextmanager or @asynccontextmanager below @handlers.around"
        )


def _check_fit(hook: Hook, handler: Registration) -> None:
    if not handler.is_async and inspect.isasyncgenfunction(inspect.unwrap(hook)):
        raise TypeError(
            f"hook {name_of(hook)!r} is async, but handler {handler.name!r} has no event loop:"
            " write the hook with @contextmanager, which fits all handlers"
        )


def _complaints(handler: Registration) -> Iterator[str]:
    if handler.concurrency is not None and handler.concurrency < 1:
        yield f"concurrency is {handler.concurrency}: give at least 1"
    # Written so that NaN is refused too.
    if handler.timeout is not None and not 0 < handler.timeout <= _LONGEST_TIMEOUT_SECONDS:
        yield f"timeout is {handler.timeout}: give a number of seconds above 0"
    if handler.isolation not in get_args(Isolation):
        yield f"isolation is {handler.isolation!r}: give one of {', '.join(get_args(Isolation))}"
    if handler.isolation == "process":
        if handler.is_async:
            yield "an async function cannot run in a child process: give a plain one"
        if handler.transactional:
            yield "a transactional handler cannot run in a child process: give isolation='thread'"
    elif handler.memory_limit is not None:
        yield "memory_limit applies to a child process: give isolation='process' too"
    if handler.memory_limit is not None and handler.memory_limit < 1:
        yield f"memory_limit is {handler.memory_limit}: give a number of bytes above 0"
    for kind, name in handler.errors.items():
        if not (isinstance(kind, type) and issubclass(kind, BaseException)):
            yield f"errors has {kind!r}, which is not a class of exceptions"
        if name not in get_args(ErrorClass):
            yield f"errors has {name!r}: give one of {', '.join(get_args(ErrorClass))}"
    for status, name in (handler.http_errors or {}).items():
        if status not in range(300, 1000):
            yield f"http_errors has {status!r}: give a status of 300 or more, as an integer"
        if name not in get_args(ErrorClass):
            yield f"http_errors has {name!r}: give one of {', '.join(get_args(ErrorClass))}"
