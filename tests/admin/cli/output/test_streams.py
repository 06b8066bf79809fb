"""Output to terminals, pipes and files, in any encoding, and to a full disk."""

import json
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

from tests.admin.cli.conftest import Rdq
from tests.support.dead_letters import Dead

ROOT = Path(__file__).parents[4]


def written(
    database: str, words: Sequence[str], variables: Mapping[str, str], to: int = subprocess.PIPE
) -> subprocess.CompletedProcess[bytes]:
    """Run a command whose stdout is a pipe, or a file."""
    return subprocess.run(
        [sys.executable, "-m", "rdq_runner", *words],
        cwd=ROOT,
        env={**os.environ, "RDQ_DSN": database, **variables},
        stdout=to,
        stderr=subprocess.PIPE,
        timeout=60,
    )


def test_characters_that_the_encoding_lacks_are_escaped_and_json_stays_valid(
    database: str, dead: Dead
) -> None:
    dead.letters(message="no é 😀")
    for words in (["dlq", "list"], ["dlq", "list", "--wide"], ["dlq", "list", "--json"]):
        done = written(database, words, {"PYTHONIOENCODING": "latin-1"})
        assert (done.returncode, done.stderr) == (0, b"")
        assert r"no é \ud83d\ude00" in done.stdout.decode("latin-1")
    assert json.loads(done.stdout.decode("latin-1"))[0]["message"] == "no é 😀"


@pytest.mark.parametrize("variable", ["FORCE_COLOR", "TTY_COMPATIBLE"])
def test_force_color_does_not_make_a_file_a_terminal(
    database: str, rdq: Rdq, dead: Dead, variable: str
) -> None:
    dead.letters(message="a message that is long " * 9)
    listed = written(database, ["dlq", "list"], {variable: "1", "COLUMNS": "40"})
    header = rdq("dlq", "list").stdout.splitlines()[0].split()
    assert listed.stdout.decode().splitlines()[0].split() == header
    # In a terminal it would not end by itself.
    assert "payments" in written(database, ["top"], {variable: "1"}).stdout.decode()


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="this system has no /dev/full")
@pytest.mark.parametrize("words", [["dlq", "list"], ["dlq", "list", "--json"], ["--help"]])
def test_a_full_disk_is_reported_in_one_line(database: str, dead: Dead, words: list[str]) -> None:
    dead.letters()
    full = os.open("/dev/full", os.O_WRONLY)
    try:
        done = written(database, words, {}, to=full)
    finally:
        os.close(full)
    assert done.returncode == 1
    assert done.stderr.decode().splitlines() == [
        "Error: the output cannot be written: No space left on device"
    ]
