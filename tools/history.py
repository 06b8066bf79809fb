"""Takes an earlier state of rdq from the history of the repository."""

import io
import subprocess
import tarfile
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[1]
LAST_RELEASE: Final = "83795236"
PRODUCT: Final = ("rdq_runner", "extras", "sql", "migrations")
"""What the command ``rdq-runner`` needs."""


def unpack(commit: str, folder: Path, *parts: str) -> None:
    """Write the files of a commit to a folder, from which Python can import all of its packages.

    :param parts: only these top folders, as far as the commit has them. By default, everything.
    """
    present = _git("ls-tree", "--name-only", commit, *parts).decode().splitlines()
    with tarfile.open(fileobj=io.BytesIO(_git("archive", commit, *present))) as files:
        files.extraction_filter = getattr(tarfile, "data_filter", None)
        files.extractall(folder)
    link_extras(folder)


def link_extras(folder: Path) -> None:
    """Give each package of a folder's extras/ a link at the top.

    Without the link, Python would find that package in the checkout, and nobody would notice that
    the wrong code runs.
    """
    for package in folder.glob("extras/*"):
        (folder / package.name).symlink_to(package.relative_to(folder))


def _git(*words: str) -> bytes:
    done = subprocess.run(["git", *words], cwd=ROOT, capture_output=True)
    if done.returncode:
        raise RuntimeError(f"this needs the whole history: {done.stderr.decode()}")
    return done.stdout
