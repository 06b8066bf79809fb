"""The released versions of rdq, taken from the history of the repository."""

import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import psycopg

from rdq_runner.database.version import REVISION
from tests.support import pythons
from tools import history

FIRST, SECOND, THIRD, FOURTH, FIFTH = "67e302d", "da8fc4f", "470d2e7", "0a98dbb9", "85c99adc"
SIXTH, SEVENTH, EIGHTH = "dbe82843", "000209fb", "75b5c95c"
LATEST = history.LAST_RELEASE
# With what their rdq.version() returns. Before revisions, several schemas had one version.
VERSIONS = {
    FIRST: "0.1.0",
    SECOND: "0.2.0.dev0",
    "2315e8f": "0.2.1",
    "6a971a7": "0.2.1",
    THIRD: "0.2.1",
    "4ff38f1": "0.2.3",
    FOURTH: "0.2.6",
    "f4a9cc74": "0.2.7",
    "8a9f64ca": "0.2.8",
    "a344cfd8": "0.2.9",
    FIFTH: "0.2.10",
    "ba3ffd92": "0.2.12",
    SIXTH: "0.2.15",
    SEVENTH: "0.2.23",
    EIGHTH: "0.2.32",
    LATEST: "0.2.40",
}
REVISION_25, REVISION_26, REVISION_29 = "dd9d8674", "3e77fd0c", "dfc6fd62"
# The other sets of tables between 0.6.0 and 0.7.0. Only their stored rows are tested.
INTERIM_VERSIONS = {REVISION_25: "0.2.25", REVISION_26: "0.2.26", REVISION_29: "0.2.29"}
RELEASES = (FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, SEVENTH, EIGHTH, LATEST)
CURRENT_VERSION = f"0.2.{REVISION}"
# All that a release needs to run. Up to 0.5.0, the optional packages were at the top.
PACKAGES = (*history.PRODUCT, "pytest_rdq", "rdq_brokers", "rdq_server")


@dataclass(frozen=True)
class Release:
    folder: Path
    commit: str

    @classmethod
    def unpack(cls, commit, folder, *parts):
        history.unpack(commit, folder, *parts)
        return cls(folder, commit)

    @property
    def python(self):
        """Up to 0.7.0 the oldest that they support: many commands of 0.4.0 fail on any other."""
        return sys.executable if self.commit == LATEST else str(pythons.python(pythons.OF_RELEASES))

    @property
    def environment(self):
        """Makes Python import the packages of the release instead of those of the checkout."""
        return {"PYTHONPATH": str(self.folder), "PYTHONSAFEPATH": "1"}

    def install(self, dsn):
        self.run(dsn, "migrate")
        version = (VERSIONS | INTERIM_VERSIONS)[self.commit]
        with psycopg.connect(dsn) as db:
            assert db.execute("select rdq.version()").fetchall() == [(version,)]

    def run(self, dsn, *words):
        """Run its ``rdq-runner``, which must succeed, and return what that printed."""
        done = self.attempt(dsn, *words)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def attempt(self, dsn, *words):
        # For a variable that it does not know, a release imports all its commands.
        inherited = {name: v for name, v in os.environ.items() if not name.startswith("RDQ_TEST_")}
        return subprocess.run(
            [self.python, "-m", "rdq_runner", *words],
            env={**inherited, **self.environment, "RDQ_DSN": dsn},
            capture_output=True,
            text=True,
        )
