"""The SQL of an earlier commit of rdq, from the repository's history."""

import os
import subprocess
import sys
import tempfile

from bench.contenders.rdq import Rdq
from bench.processes import ROOT, WorkerFailed


class Earlier(Rdq):
    """It gets the same calls as this checkout, and takes part only in the cases that name it."""

    name = "470d2e7"

    def version(self) -> str:
        return f"rdq at commit {self.name}"

    def install(self, dsn: str) -> None:
        install_commit(self.name, dsn)


def install_commit(commit: str, dsn: str) -> None:
    """Run ``rdq-runner migrate`` of that commit.

    :raises WorkerFailed: the clone lacks it.
    """
    with tempfile.TemporaryDirectory() as folder:
        try:
            archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
            subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
            subprocess.check_output(
                [sys.executable, "-m", "rdq_runner", "migrate"],
                env={**os.environ, "PYTHONPATH": folder, "RDQ_DSN": dsn},
                cwd=folder,
            )
        except subprocess.CalledProcessError as error:
            raise WorkerFailed(f"{commit} needs a clone with its history: {error}") from error
