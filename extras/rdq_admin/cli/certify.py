"""``rdq-runner certify`` and ``certify-worker``: run a conformance suite, and show its verdicts."""

import asyncio
import os
import shutil
import signal
import sys
import textwrap
import time
from collections.abc import Awaitable
from typing import Final

import click
import psycopg

from rdq_admin.certify import postgres
from rdq_admin.certify.extended import EXTENDED
from rdq_admin.certify.over_http import HTTP_SCENARIOS
from rdq_admin.certify.scenarios import SCENARIOS
from rdq_admin.certify.scratch import Unusable, other_scratch_databases
from rdq_admin.certify.situations import SITUATIONS
from rdq_admin.certify.suite import Verdict, certify
from rdq_admin.cli.configuration.options import connection_options
from rdq_admin.cli.exits import CommandError, Exit, refusal
from rdq_admin.cli.output.json_text import json_text
from rdq_admin.cli.output.tables import broken
from rdq_admin.cli.typed import Seconds
from rdq_runner.database import conninfo
from rdq_runner.text.terminal import visible

_INDENT: Final = " " * 6
_WIDTH: Final = 80
_OUTPUT_LINES: Final = 4
_MARKS: Final = {"ok": ("ok  ", "green"), "degraded": ("warn", "yellow"), "failed": ("FAIL", "red")}


@click.command("certify")
@click.option(
    "--in-place",
    is_flag=True,
    help="Use the given database, which must be empty, instead of creating one.",
)
@click.option(
    "--timeout",
    type=Seconds(min=1, max=3600),
    default=20.0,
    show_default=True,
    help="Seconds after which a check has failed.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@connection_options
def certify_postgres(dsn: str, in_place: bool, timeout: float, as_json: bool) -> None:
    """Test whether rdq's guarantees hold on a PostgreSQL.

    It checks the features that rdq relies on, and then its promises, with concurrent connections
    and a client that is killed. It works in a scratch database, which it creates on the given
    server and drops at the end.

    The exit status is 0 if nothing has failed, even if something is degraded; 8 if a check has
    failed; and 1 if the checks could not begin, or their database could not be removed.

    Durability and failover are judged from settings alone, and the settings of your own database do
    not count. Without CREATEDB, or behind a pooler that knows only certain databases, name an empty
    database and add --in-place. Ctrl-C cleans up; if that hangs, press it again, and the next run
    names what was left.

    \b
    Example:
      rdq-runner certify --dsn postgresql://owner@db.example/shop
    """

    def show(verdict: Verdict) -> None:
        if not as_json:
            _show(verdict, brief=True)

    try:
        for name in (leftovers := other_scratch_databases(dsn)):
            note = (
                f"Another run is under way, or was killed. If it has ended: drop database {name};"
            )
            click.echo(note, err=True)
        run = postgres.certify(conninfo.current(dsn), timeout, show, in_place=in_place)
        verdicts = asyncio.run(_until_signal(run))
    except asyncio.CancelledError:
        sys.exit(Exit.INTERRUPTED)
    except (Unusable, psycopg.errors.InsufficientPrivilege) as error:
        hint = "Without CREATEDB, or behind a pooler, name an empty database and add --in-place."
        if in_place:
            hint = "--in-place needs an empty database in which the role may create schemas."
        raise CommandError(str(error), hint=hint) from error
    except psycopg.errors.ReadOnlySqlTransaction as error:
        hint = "The checks have to write: name the primary, not a standby, and a role that may."
        raise CommandError(str(error), hint=hint) from error
    except (psycopg.Error, OSError) as error:
        raise refusal(error) from error
    ok, degraded, failed = (sum(v.status == status for v in verdicts) for status in _MARKS)
    if as_json:
        checks = [
            {"name": v.name, "rule": v.rule, "status": v.status}
            | {"finding": v.mistake or None, "advice": v.advice or None}
            for v in verdicts
        ]
        result = {"certified": not failed, "checks": checks, "leftovers": leftovers}
        click.echo(json_text(result, indent=2))
    else:
        outcome = "Not certified" if failed else "Certified"
        click.echo(f"\n{outcome}: {ok} ok, {degraded} degraded, {failed} failed.")
    if failed:
        sys.exit(Exit.FOUND)


@click.command("certify-worker", context_settings={"allow_interspersed_args": False})
@click.argument("command", nargs=-1, required=True)
@click.option(
    "--only",
    type=click.Choice(list(SCENARIOS | HTTP_SCENARIOS | EXTENDED | SITUATIONS)),
    metavar="SCENARIO",
    multiple=True,
    help="Run only this scenario, and show more of the worker's output if it fails; repeatable.",
)
@click.option(
    "--timeout",
    type=Seconds(min=1, max=3600),
    default=20.0,
    show_default=True,
    help="Seconds to wait for each thing that the worker has to do. Its start may take longer.",
)
@click.option(
    "--http",
    is_flag=True,
    help="Test a worker that speaks HTTP: start rdq-server, and set RDQ_URL and RDQ_TOKEN.",
)
@click.option(
    "--extended",
    is_flag=True,
    help="Also test concurrency, error classes and lanes, which not every worker has.",
)
@click.option(
    "--situations",
    is_flag=True,
    help="Also test that failures, timeouts and upkeep go as with the runner and the SDKs.",
)
@connection_options
def certify_worker(
    dsn: str,
    command: tuple[str, ...],
    only: tuple[str, ...],
    timeout: float,
    http: bool,
    extended: bool,
    situations: bool,
) -> None:
    """Test a worker that is written in any language.

    COMMAND starts the worker. The suite puts it through crashes, outages, lost leases and a
    shutdown, and says what it got wrong. It works in a scratch database, which it creates on the
    given server and drops at the end.

    The worker must read RDQ_DSN, RDQ_QUEUES and RDQ_POLL_INTERVAL, and have a handler named fetch.
    The page "Certify a worker" of the manual describes them.

    \b
    Example:
      rdq-runner certify-worker -- python examples/python/worker.py
    """
    if not shutil.which(command[0]):
        raise click.UsageError(f"{command[0]!r} was not found, or is not executable")
    offered = (HTTP_SCENARIOS if http else SCENARIOS) | (EXTENDED if extended or only else {})
    if situations and http:
        raise click.UsageError("--situations runs only without --http")
    if (situations or only) and not http:
        offered = SITUATIONS | offered  # the slow ones start first
    if others := [name for name in only if name not in offered]:
        raise click.UsageError(f"{others[0]} runs only {'without' if http else 'with'} --http")
    chosen = [scenario for name, scenario in offered.items() if name in only or not only]
    try:
        dsn = conninfo.current(dsn)  # the worker gets it as text
        run = certify(dsn, command, chosen, timeout, lambda v: _show(v, brief=not only), http=http)
        verdicts = asyncio.run(_until_signal(run))
    except asyncio.CancelledError:
        sys.exit(Exit.INTERRUPTED)
    except psycopg.errors.InsufficientPrivilege as error:
        hint = "Hint: The suite works in a scratch database, so it needs a role with CREATEDB."
        if http:
            hint += " With --http, it also needs CREATEROLE."
        raise click.ClickException(f"{visible(str(error))}\n{hint}") from error
    except (psycopg.Error, OSError) as error:
        raise refusal(error) from error
    passed = sum(not verdict.mistake for verdict in verdicts)
    click.echo(f"\nScenarios passed: {passed} of {len(chosen)}.")
    if passed < len(chosen):
        if not only and verdicts[-1].name != "start":
            click.echo("To repeat one, with more of the worker's output, add --only SCENARIO.")
        sys.exit(Exit.FOUND)


async def _until_signal(run: Awaitable[list[Verdict]]) -> list[Verdict]:
    """Cancel the run on a signal, so that it kills its workers and drops its database.

    Creating, installing and dropping block the loop, for ever if a synchronous standby is absent.
    No worker runs meanwhile, so a further signal ends the process. That must come a second later,
    because wrappers such as ``timeout`` send each signal twice.
    """
    task = asyncio.ensure_future(run)
    unheard: list[float] = []

    def cancel() -> None:
        unheard.clear()
        task.cancel()

    def insist(*_: object) -> None:
        unheard.append(time.monotonic())
        if unheard[-1] > unheard[0] + 1:
            os._exit(Exit.INTERRUPTED)

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, cancel)
        signal.signal(number, insist)  # the loop still learns of it, by its wakeup descriptor
    return await task


def _show(verdict: Verdict, *, brief: bool) -> None:
    mark, color = _MARKS[verdict.status]
    click.echo(f"{click.style(mark, fg=color)}  {verdict.name:<16} {verdict.rule}")
    if not verdict.mistake:
        return
    width = _WIDTH - len(_INDENT)
    # The doctor's findings and statements each have a line of their own.
    texts = verdict.mistake.splitlines() if verdict.is_tolerable else [verdict.mistake]
    if verdict.advice:
        texts += f"What to do: {verdict.advice}".splitlines()
    lines = [line for text in texts for line in broken(visible(text), width)]
    output = [f"| {visible(line.expandtabs(4))}" for line in verdict.output.strip().splitlines()]
    if brief and verdict.name != "start":
        # A worker that tries again and again repeats itself.
        last = list(dict.fromkeys(output))[-_OUTPUT_LINES:]
        output = [line if len(line) <= width else f"{line[: width - 1]}…" for line in last]
    click.echo(textwrap.indent("\n".join(lines + output), _INDENT))
