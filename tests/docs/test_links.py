"""The links between pages work in a checkout."""

import re

from tests.support.commands import ROOT


def test_every_page_that_a_page_links_to_is_there() -> None:
    patterns = ("*.md", "docs/**/*.md", "examples/*.md", "examples/*/*.md")
    for page in (page for pattern in patterns for page in ROOT.glob(pattern)):
        prose = re.sub(r"```.*?```", "", page.read_text(encoding="utf-8"), flags=re.DOTALL)
        for target in re.findall(r"\]\((?!https?:)([^)#]+)", prose):
            assert (page.parent / target).exists(), f"{page.name} links to {target}"
