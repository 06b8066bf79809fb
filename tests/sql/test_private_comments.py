"""The linter wants a private function explained above its source, and only there."""

import pytest

from tools.lint_sql import private_comments

CREATE = "create or replace function rdq._f() returns integer return 1;\n"
UNEXPLAINED = "rdq._f has no comment just above it"


@pytest.mark.parametrize(
    ("text", "problems"),
    [
        (f"-- Returns one.\n{CREATE}", []),
        (CREATE.replace("_f", "f") + "comment on function rdq.f() is 'One.';", []),
        (CREATE, [f"1: {UNEXPLAINED}"]),
        (CREATE.replace("function", "procedure"), [f"1: {UNEXPLAINED}"]),
        (f"-- What the file promises.\n\n{CREATE}", [f"3: {UNEXPLAINED}"]),
        (
            f"-- Returns one.\n{CREATE}comment on function rdq._f() is 'One.';",
            ["3: rdq._f is private: put this text above it"],
        ),
    ],
)
def test_a_private_function_has_its_comment_just_above_it(text, problems):
    assert [*private_comments(text)] == problems
