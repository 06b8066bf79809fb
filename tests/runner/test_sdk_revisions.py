"""A worker of any SDK needs the revision of the schema that it was released with."""

import re

import pytest

from rdq_runner.database.version import REVISION
from tests.support.commands import ROOT

CONSTANTS = {
    "sdks/go/doc.go": r"const neededRevision = (\d+)",
    "sdks/java/worker/src/main/java/rdq/worker/Calls.java": r"int NEEDED_REVISION = (\d+);",
    "sdks/typescript/src/worker/calls.ts": r"const NEEDED_REVISION = (\d+);",
}


@pytest.mark.parametrize("file", CONSTANTS)
def test_an_sdk_needs_the_revision_of_the_package(file):
    assert re.findall(CONSTANTS[file], (ROOT / file).read_text("utf-8")) == [str(REVISION)]
