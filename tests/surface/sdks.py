"""The public names of the SDKs, as the parser of each language reads them."""

import shutil
import tempfile
from pathlib import Path

from tests.sdks.support import run
from tests.support.commands import ROOT
from tools.brokers.java import QUICK

READERS = Path(__file__).parent / "sdk_readers"


def go(folder=ROOT / "sdks/go"):
    packages = {file.parent for file in folder.rglob("*.go") if "internal" not in file.parts}
    return run("go", "run", READERS / "surface.go", *packages).splitlines()


def java(folder=ROOT / "sdks/java"):
    files = [file for file in folder.glob("*/src/main/**/*.java") if "internal" not in file.parts]
    return run("java", *QUICK, READERS / "Surface.java", *files).splitlines()


def typescript(folder=ROOT / "sdks/typescript"):
    with tempfile.TemporaryDirectory() as project:
        for name in ("package.json", "package-lock.json", ".npmrc"):
            shutil.copy(folder / name, project)
        run("npm", "ci", "--prefer-offline", "--no-audit", "--no-fund", cwd=project)
        return run("node", READERS / "surface.mjs", folder, cwd=project).splitlines()
