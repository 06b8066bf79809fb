"""A patch that would not do what it seems to say is refused with advice."""

import pytest

from rdq_admin.operations.parsing.patches import read_patch

OPERATION = '{"op": "replace", "path": "/currency", "value": "NOK"}'


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (f"[{OPERATION}]", "JSON Patch"),
        (OPERATION, "JSON Patch"),
        *((text, "whole payload") for text in ("[]", '[{"a": 1}]', "null", "1", r'"{\"a\": 1}"')),
        (r'{"a": {"b": 1, "\u0062": 2}}', "'b' twice"),
        ("{“a”: 1}", "straight double quotes"),
        ("{'a': 1}", "straight double quotes"),
        ("currency=NOK", "members that change"),
        ('{"a": 1} {"b": 2}', "not JSON"),
        (r'{"a": "\u0000"}', "u0000"),
        (r'{"a": ["\ud800"]}', "not valid Unicode"),
    ],
)
def test_a_misleading_patch_is_refused(text, cause):
    with pytest.raises(ValueError, match=cause):
        read_patch(text)


@pytest.mark.parametrize(
    "text",
    ['{"a": "“b”", "n": 1.10}', r'{"a": "\\u0000 \ud83d\ude00"}', '{"op": "add", "path": "/tmp"}'],
)
def test_any_other_patch_stays_as_it_is_written(text):
    assert read_patch(text) == text
