"""The page about guards shows parts of the programs that the contract of calls runs."""

import re

import pytest

from tests.calls.program import PROGRAMS
from tests.support.documents import blocks


@pytest.mark.parametrize(
    ("language", "file"),
    [("go", "checkout.go"), ("java", "Checkout.java"), ("typescript", "checkout.mjs")],
)
def test_the_page_shows_what_the_contract_runs(language: str, file: str) -> None:
    program = " ".join((PROGRAMS / file).read_text().split())
    shown = "\n".join(blocks("docs/sdks/guards.md", language))
    assert shown
    without_types = re.sub(r": (string|Order)\b", "", shown)
    for paragraph in without_types.split("\n\n"):
        assert " ".join(paragraph.split()) in program
