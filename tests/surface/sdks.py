"""The public names of the SDKs, as the parser of each language reads them."""

import hashlib
import shutil
import tempfile
from pathlib import Path

from tests.sdks.support import run
from tests.support.commands import ROOT
from tools.brokers.java import QUICK

READERS = Path(__file__).parent / "sdk_readers"
# Each SDK's reader, and what that reads in the SDK's folder.
SOURCES = {
    "go": ("surface.go", ["**/*.go"]),
    "java": ("Surface.java", ["*/src/main/**/*.java"]),
    "typescript": ("surface.mjs", ["src/**/*.ts", "package.json"]),
}


def digest(sdk, folder=ROOT / "sdks"):
    """Hash all that the facts of an SDK follow from."""
    reader, patterns = SOURCES[sdk]
    files = sorted(file for pattern in patterns for file in (folder / sdk).glob(pattern))
    texts = [f"{file.relative_to(folder)}\n{file.read_text('utf-8')}" for file in files]
    return hashlib.sha256(
        "".join([(READERS / reader).read_text("utf-8"), *texts]).encode()
    ).hexdigest()


def go(folder=ROOT / "sdks/go"):
    packages = {file.parent for file in folder.rglob("*.go") if "internal" not in file.parts}
    return run("go", "run", READERS / "surface.go", *packages).splitlines()


def java(folder=ROOT / "sdks/java"):
    files = [file for file in folder.glob("*/src/main/**/*.java") if "internal" not in file.parts]
    return run("java", *QUICK, READERS / "Surface.java", *files).splitlines()


def typescript(folder=ROOT / "sdks/typescript"):
    """Read with the TypeScript of the linters: version 7 has no such API."""
    with tempfile.TemporaryDirectory() as project:
        for name in ("package.json", "package-lock.json", ".npmrc"):
            shutil.copy(folder / "lint" / name, project)
        run("npm", "ci", "--prefer-offline", "--no-audit", "--no-fund", cwd=project)
        return run("node", READERS / "surface.mjs", folder, cwd=project).splitlines()
