"""The command line, run in the test's process: a new one takes half a second to start."""

import os
import subprocess
from pathlib import Path

from click.testing import CliRunner

from rdq_admin.cli.program import main


def in_process(*arguments: str | Path, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run a command like `tests.support.commands.rdq_runner`, but only one at a time."""
    unset: dict[str, str | None] = {n: None for n in os.environ if n.startswith(("RDQ_", "PG"))}
    words = [str(argument) for argument in arguments]
    done = CliRunner().invoke(
        main, words, env=unset | environment, catch_exceptions=False, prog_name="rdq-runner"
    )
    return subprocess.CompletedProcess(words, done.exit_code, done.stdout, done.stderr)
