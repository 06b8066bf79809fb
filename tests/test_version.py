"""A person finds one version and one revision for a release."""

import re
import tomllib

import pytest
from click.testing import CliRunner

from rdq_runner.cli.program import main as runner
from rdq_runner.database.version import REVISION
from rdq_server.command import main as server
from tests.support.commands import ROOT

VERSION = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
IN_MAVEN = r"<groupId>rdq</groupId>\s*<artifactId>[\w-]+</artifactId>\s*<version>([\d.]+)<"
PLACES = {
    "sdks/go/doc.go": r'const Version = "(.+)"',
    "sdks/java/pom.xml": IN_MAVEN,
    "sdks/java/*/pom.xml": IN_MAVEN,
    "sdks/typescript/package*.json": r'"name": "rdq",\s*"version": "(.+)"',
    "sdks/typescript/src/worker/calls.ts": r'const VERSION = "ts (.+)"',
    "docs/sdks/java.md": IN_MAVEN,
    "docs/sdks/typescript.md": r"rdq-(.+)\.tgz",
    "docs/operate/upgrade.md": r"(?s)\A.*?\n## From \S+ to (\S+)",
    "CHANGELOG.md": r"(?s)\A.*?\n## (\S+)",
}


@pytest.mark.parametrize("files", PLACES)
def test_the_sdks_and_the_manual_have_the_version_of_the_package(files):
    found = [{*re.findall(PLACES[files], file.read_text("utf-8"))} for file in ROOT.glob(files)]
    assert found
    assert found == [{VERSION}] * len(found)


@pytest.mark.parametrize(("name", "command"), [("rdq-runner", runner), ("rdq-server", server)])
def test_a_command_tells_the_version_and_the_revision(name, command):
    result = CliRunner().invoke(command, ["--version"], prog_name=name)
    assert result.output == f"{name}, version {VERSION} (revision {REVISION})\n"
