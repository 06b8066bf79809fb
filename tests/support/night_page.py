"""The page for the night, docs/operate/dead-letters.md: what it tells people to type."""

import re
from typing import Final

from tests.support import documents
from tests.support.command_tree import EVERYTHING, examples
from tests.support.commands import ROOT
from tests.support.documents import blocks

PAGE: Final = "docs/operate/dead-letters.md"
COMMANDS: Final = "tests/docs/commands.sh"
TEXT: Final = (ROOT / PAGE).read_text(encoding="utf-8")

ID: Final = "01980000-0000-7000-8000-000000000000"
"""Stands for a task, or a redrive."""
FINGERPRINT: Final = "0123456789abcdef"


def shell_lines(page: str = PAGE) -> list[str]:
    """Return what a page or script wants typed into a shell, in its order."""
    if page == COMMANDS:
        return re.findall(r"^[^#].*", (ROOT / page).read_text(encoding="utf-8"), re.MULTILINE)
    return [line.strip() for block in blocks(page, "sh") for line in block.splitlines()]


def path(words: list[str]) -> tuple[str, ...]:
    """Return the words that name a command."""
    return next(path for path in EVERYTHING if tuple(words[: len(path)]) == path)


def shows_command(words: list[str]) -> bool:
    """Whether the page shows this command, and it or that of the command line its options."""
    others = (ROOT / "docs/reference/commands.md").read_text(encoding="utf-8")
    flags = {*re.findall(r"--[a-z-]+", TEXT + others)}
    commands = {path(shown) for shown in examples("\n".join(shell_lines()))}
    return path(words) in commands and flags >= {word for word in words if word[:2] == "--"}


def shows_statement(statement: str) -> bool:
    """Whether the page on psql shows the views and functions of this statement."""
    names = r"rdq\.\w+"
    shown = documents.statements("docs/operate/psql.md")
    return {*re.findall(names, statement)} <= {*re.findall(names, shown)}
