"""Runs the last release's manual and examples on today's product: `make test-last-release`.

A page that changes together with the code cannot show that a program which follows the released
page keeps working. So this checks the release out in build/last-release, puts today's product in
place of the release's, takes the steps of changes.py, and runs the tests of manual.py.

Arguments go to pytest. Paths, which are those of the release, take the place of manual.py's.
"""

import json
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import pytest

from tools import history
from tools.last_release import changes, manual

FOLDER: Final = history.ROOT / "build/last-release"
PRODUCT: Final = (*history.PRODUCT, "sdks", "proto", "pyproject.toml", "requirements.lock")
COMMITTER: Final = ("-c", "user.name=test", "-c", "user.email=test@example.org")
PLUGIN: Final = "excuses"


def main(arguments: Sequence[str]) -> int:
    if sentences := unannounced((history.ROOT / "CHANGELOG.md").read_text("utf-8")):
        raise SystemExit("\n  ".join(["CHANGELOG.md lacks what changes.py quotes:", *sentences]))
    _check_out()
    released_version = _version()
    _put_product_in()
    # These pages name the version of the SDK that they install.
    for page in FOLDER.glob("docs/sdks/*.md"):
        page.write_text(page.read_text("utf-8").replace(released_version, _version()), "utf-8")
    for edits in (*changes.STEPS.values(), changes.PRIVATE):
        apply(edits, FOLDER)
    shutil.copy(changes.__file__, FOLDER / f"{PLUGIN}.py")

    paths = [argument for argument in arguments if argument.startswith("tests")]
    options = [argument for argument in arguments if argument not in paths]
    ignored = [f"--ignore={file}" for file in manual.NOT_OF_THE_MANUAL]
    status = _test(*(paths or manual.TESTS), *ignored, *options)
    if status == pytest.ExitCode.TESTS_FAILED:
        # Nobody can mend a released test that loses a race on a busy machine.
        print("\nThe tests that have failed run once more, one at a time.", flush=True)
        failed = json.loads((FOLDER / ".pytest_cache/v/cache/lastfailed").read_text("utf-8"))
        status = _test(*failed, *options, "-n0")
    return status


def unannounced(changelog: str) -> list[str]:
    """Return the quoted sentences that the newest section of a changelog lacks."""
    newest = " ".join(changelog.split("\n## ")[1].split())
    return sorted(
        each for each in {*changes.STEPS, *changes.EXCUSES.values()} if each not in newest
    )


def apply(edits: Iterable[changes.Edit], folder: Path) -> None:
    """Edit the files of a folder. An edit that finds nothing to replace is a mistake."""
    for edit in edits:
        text = (folder / edit.file).read_text("utf-8")
        if edit.old not in text:
            raise SystemExit(f"{edit.file} of the last release lacks {edit.old!r}")
        (folder / edit.file).write_text(text.replace(edit.old, edit.new), "utf-8")


def _check_out() -> None:
    """Make a clone, because the release's tests take still earlier releases from its history."""
    shutil.rmtree(FOLDER, ignore_errors=True)
    _git(history.ROOT, "clone", "--quiet", "--shared", "--no-checkout", ".", str(FOLDER))
    _git(FOLDER, "checkout", "--quiet", "--detach", history.LAST_RELEASE)
    (FOLDER / "build").mkdir()
    for tool in FOLDER.parent.iterdir():
        if tool != FOLDER:
            (FOLDER / "build" / tool.name).symlink_to(tool)


def _put_product_in() -> None:
    """Copy the files of the working tree, whether they are committed or not."""
    _git(FOLDER, "rm", "-r", "--quiet", *PRODUCT)
    files = _git(history.ROOT, "ls-files", "--cached", "--others", "--exclude-standard", *PRODUCT)
    for file in files.splitlines():
        if (history.ROOT / file).exists():
            (FOLDER / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(history.ROOT / file, FOLDER / file)
    _git(FOLDER, "add", *PRODUCT)
    # The tests that install from a git URL take the last commit.
    _git(FOLDER, *COMMITTER, "commit", "--quiet", "--no-gpg-sign", "--allow-empty", "-m", "Today")
    history.link_extras(FOLDER)


def _version() -> str:
    project = tomllib.loads((FOLDER / "pyproject.toml").read_text("utf-8"))
    return str(project["project"]["version"])


def _test(*arguments: str) -> int:
    command = [sys.executable, "-m", "tools.test", "--no-skips", "-p", PLUGIN, "-m", "not thorough"]
    return subprocess.run([*command, *arguments], cwd=FOLDER).returncode


def _git(folder: Path, *words: str) -> str:
    return subprocess.check_output(["git", *words], cwd=folder, text=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
