"""New virtual environments, and sources from which pip fills them quickly."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.builds import once
from tests.support.commands import ROOT

# All that the manual installs, and what builds rdq. An install takes only what it asks for.
DOWNLOADS = (".[dev,grpc,rabbitmq,schemas,server]", "hatchling", "pytest", "standardwebhooks")

UNPACK_PIP = """
import ensurepip, pathlib, sysconfig, zipfile
wheels = sysconfig.get_config_var("WHEEL_PKG_DIR") or ensurepip.__path__[0]
zipfile.ZipFile(max(pathlib.Path(wheels).rglob("pip-*.whl"))).extractall()
"""
PIP = '#!/bin/sh\nexec "${0%/*}/python" -m pip "$@"\n'

_pips: dict[Path, Path] = {}


def new_environment(interpreter: Path, folder: Path, folders: pytest.TempPathFactory) -> None:
    """Make a virtual environment that has only the pip which comes with its Python.

    That is a link, because venv would take seconds to compile pip twice.
    """
    if not (pip := _pips.get(interpreter.resolve())):
        pip = folders.mktemp("pip")
        subprocess.run([interpreter, "-c", UNPACK_PIP], cwd=pip, check=True)
        _pips[interpreter.resolve()] = pip
    subprocess.run([interpreter, "-m", "venv", "--without-pip", folder], check=True)
    [packages] = folder.glob("lib/*/site-packages")
    for part in pip.iterdir():
        (packages / part.name).symlink_to(part)
    (folder / "bin/pip").write_text(PIP)
    (folder / "bin/pip").chmod(0o755)


def copy_environment(original: Path, folder: Path) -> None:
    """Copy a virtual environment. Hard links suffice, because pip changes no file in place."""
    shutil.copytree(original, folder, symlinks=True, copy_function=os.link)
    for script in [path for path in (folder / "bin").iterdir() if not path.is_symlink()]:
        moved = script.read_bytes().replace(bytes(original), bytes(folder))
        script.unlink()
        script.write_bytes(moved)
        script.chmod(0o755)


def downloaded(folders: pytest.TempPathFactory) -> dict[str, str]:
    """Return variables with which pip finds the DOWNLOADS for our own Python in a folder.

    Reading the index takes half of an install, so it is done once in a run. So is building a
    package that has no wheel for this Python.
    """

    def wheels(folder: Path) -> Path:
        new_environment(Path(sys.executable), venv := folders.mktemp("venv"), folders)
        command = [venv / "bin/pip", "wheel", "--quiet", "--wheel-dir", folder, *DOWNLOADS]
        subprocess.run(command, cwd=ROOT, env=os.environ | {"PIP_COMPILE": "false"}, check=True)
        next(folder.glob("rdq_runner-*.whl")).unlink()
        return folder

    return {"PIP_NO_INDEX": "true", "PIP_FIND_LINKS": once(folders, wheels).as_uri()}


def git_url(folders: pytest.TempPathFactory) -> str:
    """Return the address of a repository with the files of our last commit, and no history.

    It must not be a shallow clone: when pip clones one, git can start itself without end.
    """

    def git(folder: Path, *words: str) -> str:
        author = ("-c", "user.name=test", "-c", "user.email=test@example.org")
        return subprocess.check_output(["git", *author, *words], cwd=folder, text=True).strip()

    def repository(folder: Path) -> Path:
        objects, tree = git(ROOT, "rev-parse", "--git-path", "objects", "HEAD^{tree}").splitlines()
        git(folder, "init", "--quiet", "--bare")
        (folder / "objects/info/alternates").write_text(f"{ROOT / objects}\n")
        git(folder, "update-ref", "HEAD", git(folder, "commit-tree", "-m", "rdq", tree))
        return folder

    return f"file://localhost{once(folders, repository)}"
