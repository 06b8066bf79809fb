"""``rdq-runner run``: runs a runner, and ends the process with it if the process is its own."""

import atexit
import gc
import logging
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NoReturn

import click
import psycopg
from click.core import ParameterSource

from rdq_admin.cli.all_nodes import all_nodes_options, chosen
from rdq_admin.cli.caller import Caller
from rdq_admin.cli.configuration.options import (
    checked_proxy,
    connection_options,
    option,
    queue_and_bound,
)
from rdq_admin.cli.exits import refusal
from rdq_admin.cli.typed import Seconds, Word
from rdq_runner.database.version import SchemaError
from rdq_runner.execution import signals
from rdq_runner.handlers import Handlers, HandlersError, load, named_queues
from rdq_runner.text import logs

COLLECTOR_THRESHOLD: Final = 5_000
"""How many new objects start the garbage collector; Python's default is 2,000.

A batch of attempts creates a few thousand objects, and reference counting frees all of them. The
higher threshold and gc.freeze() save a tenth of a runner's CPU time.
"""

CITUS_POLL_SECONDS: Final = 0.5
"""The default of ``--poll-interval`` on Citus, where a submit sends no notification."""

EXIT_HOOKS_SECONDS: Final = 5.0
"""How long functions that others have registered with `atexit` may take."""

metrics_address_option = option(
    "--metrics-address",
    "RDQ_METRICS_ADDRESS",
    default="127.0.0.1",
    show_default=True,
    help="Address that the metrics port listens on.",
)
log_format_option = option(
    "--log-format",
    "RDQ_LOG_FORMAT",
    type=Word(["json", "text"]),
    default="json",
    show_default=True,
    help="Format of the log, which goes to stderr.",
)


@click.command()
@connection_options
@all_nodes_options
@option(
    "--queue",
    "RDQ_QUEUES",
    param="queues",
    type=queue_and_bound,
    metavar="QUEUE[=N]",
    multiple=True,
    help="Queue to work on, with at most N of its tasks at once; repeatable."
    "  [default: those that the handlers name]",
)
@option(
    "--handlers",
    "RDQ_HANDLERS",
    help="Module with your handlers: package.module[:attribute].  [default: HTTP endpoints only]",
)
@option(
    "--concurrency",
    "RDQ_CONCURRENCY",
    type=click.IntRange(min=1),
    default=8,
    show_default=True,
    help="Tasks to run at once, over all queues; at most 10000.",
)
@option(
    "--name", "RDQ_NAME", help="Name of this runner in the history.  [default: host and process id]"
)
@option("--code-version", "RDQ_CODE_VERSION", help="Version of your code, kept with each attempt.")
@option(
    "--lease",
    "RDQ_LEASE",
    type=Seconds(min=0.1, max=2_592_000),
    help="Seconds until another runner may take over the tasks of a runner that no longer responds."
    "  [default: the queue's]",
)
@option(
    "--poll-interval",
    "RDQ_POLL_INTERVAL",
    type=Seconds(min=0.05, max=3600),
    default=5.0,
    show_default=True,
    help="Seconds between two searches for tasks that no notification has announced. With"
    f" --all-nodes on Citus, the default is {CITUS_POLL_SECONDS}.",
)
@option(
    "--grace",
    "RDQ_GRACE",
    type=Seconds(min=0),
    default=30.0,
    show_default=True,
    help="Seconds that running handlers have to finish at shutdown, or after a cancel.",
)
@option(
    "--until-idle",
    "RDQ_UNTIL_IDLE",
    is_flag=True,
    help="Exit when no task is running here and none can start within a second.",
)
@option(
    "--max-unreported",
    "RDQ_MAX_UNREPORTED",
    type=click.IntRange(min=1),
    default=1000,
    show_default=True,
    help="Claim no tasks while this many outcomes wait to be stored in the database.",
)
@option(
    "--claim-ahead/--no-claim-ahead",
    "RDQ_CLAIM_AHEAD",
    default=True,
    show_default=True,
    help="While handlers are quick, claim tasks up to a second before a slot is free for them.",
)
@option(
    "--reuse-connections/--no-reuse-connections",
    "RDQ_REUSE_CONNECTIONS",
    default=True,
    show_default=True,
    help="Send an HTTPS callback on an idle connection if its task may be repeated.",
)
@option(
    "--allow-destination",
    "RDQ_ALLOW_DESTINATIONS",
    param="allow_destinations",
    multiple=True,
    help="Network, address or host that HTTP endpoints may be at, besides the public internet;"
    " repeatable.",
)
@option(
    "--client-certificate",
    "RDQ_CLIENT_CERTIFICATES",
    param="client_certificates",
    metavar="HOST=FILE[,KEY]",
    multiple=True,
    help="PEM files of a client certificate (mutual TLS) for the endpoints at a host or host:port;"
    " repeatable. Renewed files need no restart.",
)
@option(
    "--egress-proxy",
    "RDQ_EGRESS_PROXY",
    metavar="URL",
    callback=checked_proxy,
    help="Forward proxy through which endpoints are called: http://host:port. HTTPS_PROXY is"
    " ignored.  [default: none]",
)
@option(
    "--bypass-proxy",
    "RDQ_BYPASS_PROXY",
    metavar="HOST",
    multiple=True,
    help="Host, address or network whose endpoints are called without the proxy; repeatable.",
)
@option(
    "--secret-prefix",
    "RDQ_SECRET_PREFIXES",
    param="secret_prefixes",
    multiple=True,
    help="Let endpoints read their secrets only from variables with this prefix; repeatable."
    "  [default: from any variable]",
)
@option(
    "--metrics-port",
    "RDQ_METRICS_PORT",
    type=click.IntRange(0, 65535),
    help="Port for /metrics, /healthz and /readyz; 0 chooses a free one.  [default: not served]",
)
@metrics_address_option
@log_format_option
@option(
    "--log-level",
    "RDQ_LOG_LEVEL",
    type=Word(["info", "warning", "error"]),
    default="info",
    show_default=True,
    help="Lowest level to log. The beginning and end of each attempt have the level info.",
)
@option(
    "--log-errors",
    "RDQ_LOG_ERRORS",
    is_flag=True,
    help="Log the message and stack of each failure. For development: they may contain secrets.",
)
def run(
    dsn: str,
    all_nodes: bool,
    nodes: list[str],
    queues: tuple[tuple[str, int | None], ...],
    handlers: str | None,
    until_idle: bool,
    log_format: logs.LogFormat,
    log_level: logs.LogLevel,
    **options: Any,
) -> None:
    """Claim tasks from queues, and run their handlers.

    On SIGTERM, SIGINT or SIGHUP, the runner claims no more tasks, lets running handlers finish,
    reports their outcomes and exits. Tasks that are not finished in time go back to their queue. On
    a second signal, it does not wait for handlers.
    """
    context = click.get_current_context()
    owns_process = context.ensure_object(Caller).owns_process
    if not owns_process:
        context.with_resource(_process_restored())
    # This comes first because the process with id 1, as in a container, ignores signals without a
    # handler. Until the runner replaces these handlers there is no work to finish.
    with signals.taken(signals.to_stop(), lambda: sys.exit(0)):
        from rdq_admin.cluster.runners import Runners
        from rdq_runner.execution import greenlets
        from rdq_runner.execution.timeouts import TooManyOverdue
        from rdq_runner.monitoring import systemd
        from rdq_runner.runner import Runner

        logs.configure(log_format, log_level)
        if owns_process:
            # Before the handlers are imported, so that their modules can set another threshold.
            gc.set_threshold(COLLECTOR_THRESHOLD)
        try:
            registered = import_handlers(handlers)
        except RuntimeError as error:
            # Once the log has its thread, a patch breaks the very import that makes it.
            if greenlets.is_patched_late():
                raise refusal(HandlersError(greenlets.TOO_LATE)) from error
            raise
        served = dict(queues) or _queues_of(registered)
        _apply_log_options(context, log_level)
        cluster = chosen(dsn, all_nodes, nodes)
        is_default = context.get_parameter_source("poll_interval") is ParameterSource.DEFAULT
        if cluster and not nodes and is_default:
            options["poll_interval"] = CITUS_POLL_SECONDS
        options |= {"queues": served, "handlers": registered}
        try:
            runner = Runners(cluster, **options) if cluster else Runner(dsn, **options)
        except (HandlersError, ValueError, psycopg.Error) as error:
            raise refusal(error) from error
        code = 0
        try:
            if owns_process:
                gc.freeze()
                systemd.keep_informed(runner.health)
            runner.run(until_idle=until_idle)
        except (SchemaError, TooManyOverdue, psycopg.Error, OSError) as error:
            refused = refusal(error)
            refused.show()
            code = refused.exit_code
        if owns_process:
            end_process(code)
        context.exit(code)


def import_handlers(source: str | None) -> Handlers:
    """Return the handlers of ``--handlers``. Like ``python -m``, look in the current folder too."""
    if source:
        with suppress(FileNotFoundError):  # the folder was deleted
            sys.path.insert(0, str(Path.cwd()))
    try:
        handlers = load(source) if source else Handlers()
    except HandlersError as error:
        raise refusal(error) from error
    if add := click.get_current_context().ensure_object(Caller).add_handlers:
        add(handlers)
    return handlers


def _queues_of(handlers: Handlers) -> dict[str, int | None]:
    try:
        return dict.fromkeys(named_queues(handlers))
    except ValueError as error:
        raise click.UsageError(f"{error}: give each handler a queue=, or give --queue") from None


def _apply_log_options(context: click.Context, log_level: logs.LogLevel) -> None:
    """Apply the log options that were given to an application's own logging, or say why not."""

    def is_given(name: str) -> bool:
        return context.get_parameter_source(name) is not ParameterSource.DEFAULT

    def note(text: str) -> None:
        click.echo(f"Note: {text}; configure the logger {logs.LOGGER.name!r} there.", err=True)

    receivers = logs.receivers()
    if is_given("log_level"):
        logs.LOGGER.setLevel(log_level.upper())
        logs.LOGGER.disabled = False  # dictConfig disables the loggers that it does not name
        if all(each.level > logs.LOGGER.level for each in receivers):
            note(f"no log handler of your application takes --log-level {log_level}")
    if is_given("log_format") and not any(isinstance(each, logs.Lines) for each in receivers):
        note("--log-format does not apply, because your application has set up logging")


@contextmanager
def _process_restored() -> Iterator[None]:
    """Give a caller that goes on its module path and its logging back after the block."""
    root = logging.getLogger()
    path, level, before = [*sys.path], root.level, [*root.handlers]
    own_level, was_disabled = logs.LOGGER.level, logs.LOGGER.disabled
    try:
        yield
    finally:
        sys.path[:] = path
        logs.LOGGER.setLevel(own_level)
        logs.LOGGER.disabled = was_disabled
        for handler in [*root.handlers]:
            if isinstance(handler, logs.Lines) and handler not in before:
                root.removeHandler(handler)
                root.setLevel(level)
                handler.close()


def end_process(code: int) -> NoReturn:
    """End the process, even if threads of handlers are still running.

    The interpreter would wait for a thread that a handler has left behind, or for one of
    `asyncio.to_thread` whose attempt has timed out, and the thread would go on with its effects.
    Processes that handlers have started with `multiprocessing` would outlive the runner.
    """
    import multiprocessing

    for process in multiprocessing.active_children():
        process.terminate()
    # An error tracker, for example, registers a function that sends its last events.
    exit_hooks = threading.Thread(target=atexit._run_exitfuncs, daemon=True)
    exit_hooks.start()
    exit_hooks.join(EXIT_HOOKS_SECONDS)
    logging.shutdown()
    logs.flush()
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError, ValueError):
            stream.flush()
    os._exit(code)
