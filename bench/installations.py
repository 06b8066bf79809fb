"""Where the packages of other contenders are: each in a folder of its own, made when it is missing.

Nothing is installed anywhere else. Node and Go are those on PATH.
"""

import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

from bench.processes import ROOT

FOLDER_VARIABLE: Final = "RDQ_BENCH_PEERS"
GO_MODULE: Final = ROOT / "bench" / "contenders" / "go"
PGX: Final = "github.com/jackc/pgx/v5"
PIP: Final = ("install", "-qq", "--disable-pip-version-check")
INSTALL_SECONDS: Final = 600


class NotInstallable(Exception):
    """It cannot be installed; the message is one line that says how to get it."""


@dataclass(frozen=True)
class Python:
    """Packages of a virtual environment."""

    packages: tuple[str, ...]

    @property
    def folder(self) -> Path:
        """Where they are, or will be."""
        return _folder(self.packages[0])

    def command(self) -> list[str]:
        """Return what runs Python with them; install them if they are not there.

        :raises NotInstallable: they cannot be had.
        """
        binary = self.folder / "bin" / "python"
        if not (self.folder / "installed").exists():
            _run([sys.executable, "-m", "venv", "--clear", "--without-pip", self.folder])
            _run([sys.executable, "-m", "uv", "pip", "install", "--python", binary, *self.packages])
            (self.folder / "installed").touch()
        return [str(binary)]

    def file(self, path: str) -> Path:
        """Return a file of the packages that are there, by its path below `site-packages`."""
        [found] = self.folder.glob(f"lib/*/site-packages/{path}")
        return found

    def versions(self) -> str:
        """Return what is installed of the packages, for the record."""
        names = [package.partition("==")[0].partition("[")[0] for package in self.packages]
        script = (
            "import sys; from importlib.metadata import version;"
            "print(*(f'{name} {version(name)}' for name in sys.argv[1:]),"
            " f'Python {sys.version.split()[0]}', sep=', ')"
        )
        return _run([*self.command(), "-c", script, *names])


@dataclass(frozen=True)
class Node:
    """A package of npm, with what it depends on."""

    package: str

    @property
    def folder(self) -> Path:
        """Where it is, or will be."""
        return _folder(self.package)

    def command(self) -> list[str]:
        """Return what runs Node; install the package if it is not there.

        :raises NotInstallable: one of them cannot be had.
        """
        node = _node()
        if not (self.folder / "installed").exists():
            shutil.rmtree(self.folder, ignore_errors=True)
            self.folder.mkdir(parents=True)
            (self.folder / "package.json").write_text('{"private": true}\n')
            options = ("--no-audit", "--no-fund", "--save-exact")
            _run(["npm", "install", *options, self.package], self.folder)
            (self.folder / "installed").touch()
        return [node]

    def versions(self) -> str:
        """Return what is installed of the package and its driver, for the record."""
        name = self.package.partition("@")[0]
        script = (
            "const { version } = process; const seen = process.argv.slice(1).map((n) =>"
            " `${n} ${JSON.parse(require('fs').readFileSync(`node_modules/${n}/package.json`))"
            ".version}`); console.log([...seen, `Node ${version}`].join(', '))"
        )
        return _run([*self.command(), "-e", script, name, "pg"], cwd=self.folder)


@dataclass(frozen=True)
class NodeSdk(Node):
    """The TypeScript SDK of this checkout."""

    package: str = "rdq"

    @property
    def folder(self) -> Path:
        """Where its copy is built."""
        return _folder("typescript").absolute()

    def command(self) -> list[str]:
        """Return what runs Node; build the SDK once in each run, because it may have changed.

        :raises NotInstallable: one of them cannot be had.
        """
        node = _node()
        _compile(self.folder)
        return [node]

    def versions(self) -> str:
        """Return the versions of its driver and of Node, for the record."""
        script = "`rdq of this checkout, pg ${require('pg/package.json').version}, Node `"
        return _run([*self.command(), "-p", f"{script} + process.version"], self.folder)


def _node() -> str:
    if node := shutil.which("node"):
        return node
    raise NotInstallable("it needs Node.js, and node is not on PATH")


@cache
def _compile(folder: Path) -> None:
    built = shutil.ignore_patterns("build", "dist", "node_modules")
    shutil.rmtree(folder, ignore_errors=True)
    shutil.copytree(ROOT / "sdks" / "typescript", folder, ignore=built)
    folder.with_name("go").mkdir(exist_ok=True)
    shutil.copy(ROOT / "sdks/go/rdq.sql", folder.with_name("go"))
    for arguments in (["ci", "--prefer-offline", "--no-audit", "--no-fund"], ["run", "build"]):
        _run(["npm", *arguments], folder)


@dataclass(frozen=True)
class Go:
    """A program of the module in `contenders/go`, whose `go.mod` has the versions.

    :param library: the module that it measures.
    """

    program: str
    library: str

    def command(self) -> list[str]:
        """Return what runs it; build it once in each run, because the SDK may have changed.

        :raises NotInstallable: it cannot be built.
        """
        return [_built(self.program)]

    def versions(self) -> str:
        """Return the versions of the library and its driver, for the record."""
        form = "{{.Path}} {{if .Replace}}of this checkout{{else}}{{.Version}}{{end}}"
        modules = _run(["go", "list", "-m", "-f", form, self.library, PGX], GO_MODULE)
        return ", ".join([*modules.splitlines(), _run(["go", "env", "GOVERSION"], GO_MODULE)])


@cache
def _built(program: str) -> str:
    binary = _folder("go").absolute() / program
    _run(["go", "build", "-o", binary, f"./{program}"], GO_MODULE)
    return str(binary)


def missing(installation: Python | Node | Go) -> str | None:
    """Return why it cannot be had, None if it is there, or is now."""
    try:
        installation.command()
    except NotInstallable as error:
        return str(error)
    return None


def _folder(package: str) -> Path:
    base = Path(os.environ.get(FOLDER_VARIABLE) or ROOT / "build" / "bench" / "peers")
    return base / package.replace("==", "-").replace("@", "-")


def _run(command: list[str | Path], cwd: Path = ROOT) -> str:
    """Run a command; return what it printed.

    :raises NotInstallable: it failed; the message has how to try by hand.
    """
    words = [str(word) for word in command]
    try:
        result = subprocess.run(
            words, cwd=cwd, capture_output=True, text=True, timeout=INSTALL_SECONDS
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise NotInstallable(f"{error}; by hand: {' '.join(words)}") from error
    if result.returncode:
        said = [line for line in result.stderr.splitlines() if line.strip()] or ["it failed"]
        raise NotInstallable(f"{said[-1].strip()}; by hand: {' '.join(words)}")
    return result.stdout.strip()
