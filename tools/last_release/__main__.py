"""Runs the last release's own tests against today's product: `make test-last-release`.

A test that changes together with the code cannot show that released programs keep working. So this
checks the release out in build/last-release, with its tests, manual and examples, and puts today's
product in place of the release's. expected.py lists the tests that may fail, each with its reason.

Arguments go to the release's `python -m tools.test`, so paths are those of the release.
"""

import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tools import history
from tools.last_release import expected

FOLDER: Final = history.ROOT / "build/last-release"
PRODUCT: Final = (*history.PRODUCT, "sdks", "proto", "pyproject.toml", "requirements.lock")
COMMITTER: Final = ("-c", "user.name=test", "-c", "user.email=test@example.org")
PLUGIN: Final = "expected_failures"
TESTS_FAILED: Final = 1
"""The exit status of pytest."""


def main(arguments: Sequence[str]) -> int:
    _check_out()
    released_version = _version()
    _put_product_in()
    for files in ("*.py", "pgtap_tests/*sql", "proof/*.pml", "proof/*.go"):
        _rewrite(files, expected.MOVED | expected.ADAPTED | expected.UNSUPPORTED)
    # Tests install the version that these pages name, or compare it with the package's.
    for pages in ("docs/sdks/*.md", "docs/operate/upgrade.md", "CHANGELOG.md"):
        _rewrite(pages, {released_version: _version()})
    shutil.copy(expected.__file__, FOLDER / f"{PLUGIN}.py")
    status = _test("-m", "not thorough", *arguments)
    if status == TESTS_FAILED:
        # Nobody can mend a released test that loses a race on a busy machine.
        print("\nThe tests that have failed run once more, one at a time.", flush=True)
        status = _test("-m", "not thorough", *arguments, "--last-failed", "-n0")
    return status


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
    extras = [package.name for package in history.ROOT.glob("extras/*")]
    _git(FOLDER, "rm", "-r", "--quiet", "--ignore-unmatch", *PRODUCT, *extras)
    files = _git(history.ROOT, "ls-files", "--cached", "--others", "--exclude-standard", *PRODUCT)
    for file in files.splitlines():
        if (history.ROOT / file).exists():
            (FOLDER / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(history.ROOT / file, FOLDER / file)
    _git(FOLDER, "add", *PRODUCT)
    # The tests that install from a git URL take the last commit.
    _git(FOLDER, *COMMITTER, "commit", "--quiet", "--no-gpg-sign", "--message", "Today's product")
    history.link_extras(FOLDER)


def _rewrite(files: str, replacements: Mapping[str, str]) -> None:
    """Replace whole words in those of the release's files that match a pattern."""
    for name in _git(FOLDER, "ls-files", files).splitlines():
        if not name.startswith(PRODUCT):
            text = (FOLDER / name).read_text("utf-8")
            for old, new in replacements.items():
                if old in text:
                    text = re.sub(rf"(?<!\w){re.escape(old)}(?!\w)", new, text)
            (FOLDER / name).write_text(text, "utf-8")


def _version() -> str:
    project = tomllib.loads((FOLDER / "pyproject.toml").read_text("utf-8"))
    return str(project["project"]["version"])


def _test(*arguments: str) -> int:
    command = [sys.executable, "-m", "tools.test", "--no-skips", "-p", PLUGIN, *arguments]
    return subprocess.run(command, cwd=FOLDER).returncode


def _git(folder: Path, *words: str) -> str:
    return subprocess.check_output(["git", *words], cwd=folder, text=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
