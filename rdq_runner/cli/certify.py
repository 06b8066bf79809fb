"""``rdq-runner certify-worker``: runs the conformance suite on a worker, and shows its verdicts."""

import asyncio
import shutil
import signal
import sys
import textwrap
from collections.abc import Awaitable
from typing import Final

import click
import psycopg

from rdq_runner.certify.extended import EXTENDED
from rdq_runner.certify.over_http import HTTP_SCENARIOS
from rdq_runner.certify.scenarios import SCENARIOS
from rdq_runner.certify.suite import Verdict, certify
from rdq_runner.cli.configuration.options import connection_options
from rdq_runner.cli.exits import Exit, refusal
from rdq_runner.cli.output.tables import broken
from rdq_runner.cli.typed import Seconds
from rdq_runner.database import conninfo
from rdq_runner.text.terminal import visible

_INDENT: Final = " " * 6
_WIDTH: Final = 80
_OUTPUT_LINES: Final = 4


@click.command("certify-worker", context_settings={"allow_interspersed_args": False})
@click.argument("command", nargs=-1, required=True)
@click.option(
    "--only",
    type=click.Choice(list(SCENARIOS | HTTP_SCENARIOS | EXTENDED)),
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
@connection_options
def certify_worker(
    dsn: str,
    command: tuple[str, ...],
    only: tuple[str, ...],
    timeout: float,
    http: bool,
    extended: bool,
) -> None:
    """Test a worker that is written in any language.

    COMMAND starts the worker. The suite puts it through crashes, outages, lost leases and a
    shutdown, and says what it got wrong. It works in a scratch database, which it creates on the
    given server and drops at the end.

    The worker must read RDQ_DSN, RDQ_QUEUES and RDQ_POLL_INTERVAL, and have a handler named fetch.
    The page "Worker protocol" of the manual describes them.

    \b
    Example:
      rdq-runner certify-worker -- node worker.js
    """
    if not shutil.which(command[0]):
        raise click.UsageError(f"{command[0]!r} was not found, or is not executable")
    offered = (HTTP_SCENARIOS if http else SCENARIOS) | (EXTENDED if extended or only else {})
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
    """Cancel the run on a signal, so that it kills its workers and drops its database."""
    task = asyncio.ensure_future(run)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, task.cancel)
    return await task


def _show(verdict: Verdict, *, brief: bool) -> None:
    mark = click.style("FAIL", fg="red") if verdict.mistake else click.style("ok  ", fg="green")
    click.echo(f"{mark}  {verdict.name:<16} {verdict.rule}")
    if not verdict.mistake:
        return
    width = _WIDTH - len(_INDENT)
    lines = broken(visible(verdict.mistake), width)
    lines += broken(f"What to do: {verdict.advice}", width)
    output = [f"| {visible(line.expandtabs(4))}" for line in verdict.output.strip().splitlines()]
    if brief and verdict.name != "start":
        # A worker that tries again and again repeats itself.
        last = list(dict.fromkeys(output))[-_OUTPUT_LINES:]
        output = [line if len(line) <= width else f"{line[: width - 1]}…" for line in last]
    click.echo(textwrap.indent("\n".join(lines + output), _INDENT))
