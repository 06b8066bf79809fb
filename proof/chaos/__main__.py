"""Runs the workload under faults on one private server: python -m proof.chaos --help."""

import signal
import sys
import tempfile
from pathlib import Path
from typing import Any

import click

from proof.chaos.run import run
from proof.chaos.server import OneServer
from proof.chaos.system import Plan
from tools.postgres import embedded_binaries, system_binaries

_POSITIVE = click.FloatRange(0, min_open=True)


@click.command(context_settings={"show_default": True})
@click.option("--seed", default=Plan.seed, help="Decides the tasks and the faults.")
@click.option("--seconds", default=Plan.seconds, help="Run at least this long.")
@click.option("--tasks", default=Plan.tasks, help="Submit at least this many tasks.")
@click.option("--rate", default=Plan.rate, type=_POSITIVE, help="Submits a second.")
@click.option("--pause", default=Plan.pause, type=_POSITIVE, help="Seconds between faults.")
@click.option("--folder", type=Path, help="A new folder for history and logs.")
def main(folder: Path | None, **options: Any) -> None:
    """Work under every kind of fault on a private PostgreSQL, and check the history."""
    if folder and folder.exists():
        raise click.UsageError(f"{folder} exists already")
    if not (binaries := system_binaries() or embedded_binaries()):
        raise click.UsageError("this needs PostgreSQL 15 or newer")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    plan = Plan((folder or Path(tempfile.mkdtemp(prefix="rdq-chaos-"))).resolve(), **options)
    print(f"seed {plan.seed}; history and logs are in {plan.folder}", flush=True)
    with OneServer(binaries) as server:
        if not server.disk.is_mounted:
            print("NOT TESTED: a full disk, which needs the right to mount a tmpfs", flush=True)
        try:
            outcome = run(server, plan)
        finally:
            (plan.folder / "postgres.log").write_bytes(server.log.read_bytes())
    print(outcome.summary())
    sys.exit(bool(outcome.problems))


main()
