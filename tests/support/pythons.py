"""The Pythons of rdq and of its earlier releases, as `make test-tools` installs them."""

import re
from pathlib import Path

from tests.support.commands import ROOT

_VARIABLES = dict(re.findall(r"(?m)^(\w+) := (.+)", (ROOT / "Makefile").read_text()))
VERSIONS = _VARIABLES["PYTHONS"].split()
OF_RELEASES = _VARIABLES["RELEASES_PYTHON"]


def python(version: str) -> Path:
    """Return an interpreter that has the packages which the runner and the server need."""
    path = ROOT / "build/pythons" / version / "bin/python"
    assert path.exists(), f"this needs Python {version}: run make test-tools"
    return path
