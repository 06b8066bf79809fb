"""What a user of the last release must change, each time with the changelog's sentence for it.

Any other failure of the release's manual is a break, so mend the product. Empty the tables when
`history.LAST_RELEASE` moves on.

This is also a plugin of pytest for the release's tests, so it imports nothing of today's tools.
"""

from dataclasses import dataclass
from typing import Final

import pytest


@dataclass(frozen=True)
class Edit:
    """Replaces a text in a file of the release, wherever it occurs there."""

    file: str
    old: str
    new: str


_DJANGO: Final = "tests/runner/producers/stacks"
_LETTERS: Final = "tests/docs/test_dead_letters.py"

STEPS: Final[dict[str, tuple[Edit, ...]]] = {
    "If you have granted a role single functions by hand, give it a capability": (
        # Two of the cases beside Django's guide take rdq.save_result away from the runner.
        Edit(f"{_DJANGO}/django_results.py", "test_a_runner_that_cannot_save", "_cannot_save"),
        Edit(f"{_DJANGO}/django_results.py", "test_a_save_that_is_refused", "_is_refused"),
        Edit(f"{_DJANGO}/test_django_tasks.py", "Ran 15 tests", "Ran 13 tests"),
    ),
    "Where a retry is safe, call the error `TRANSIENT`": (
        Edit("docs/recipes/payments.md", "import Ambiguous\n", "import Ambiguous, Transient\n"),
        Edit("docs/recipes/payments.md", "        raise\n", '        raise Transient("no bank")\n'),
    ),
    "Give the option `expired` or `--expired`, or their ids": (
        Edit(_LETTERS, """'{"queue": "q"}')""", """'{"queue": "q"}', '{"expired": true}')"""),
        Edit(_LETTERS, '"out_of_order": true, ', '"out_of_order": true, "expired": true, '),
    ),
    "warns of letters that are `in doubt`, in place of those that `failed as AMBIGUOUS`": (
        Edit(_LETTERS, '"failed as AMBIGUOUS"', '"are in doubt"'),
        Edit("docs/tutorial.md", "100 failed as AMBIGUOUS:", "100 are in doubt:"),
        Edit("docs/tutorial.md", "may do it\n         again", "may do it again"),
    ),
    "They have the gist": (
        Edit("docs/guides/events.md", "`KeyError: 'total'`", "`KeyError: \u2039value\u203a`"),
    ),
    "The error of a missing queue has the command that creates it": tuple(
        Edit(
            f"tests/examples/tours/{language}/expected.txt",
            " with rdq.create_queue.",
            ": select rdq.create_queue('shoq');",
        )
        for language in ("csharp", "php", "ruby")
    ),
}
"""Sentences of the changelog, with what a user who follows them does to a page or a script."""

EXCUSES: Final[dict[str, str]] = {}
"""Tests that must fail, each with its sentence. That hides all they assert, so prefer a step."""

PRIVATE: Final[tuple[Edit, ...]] = (
    Edit("tests/server/grpc/test_intake.py", "dead_letters, released, runs", "dead_letters, runs"),
    Edit("tests/runner/schema/releases.py", "NEEDED_SCHEMA", "REVISION"),
)
"""Private names that the release's tests import and that have changed. No page may need one."""


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if sentence := EXCUSES.get(item.nodeid):
            item.add_marker(pytest.mark.xfail(reason=sentence, strict=True))
