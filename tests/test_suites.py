"""The lists of the suites are up to date, and no skip goes unnoticed."""

import re
import subprocess
import sys
from fnmatch import filter as matching

import pytest

from tests.suites import FRONT_ENDS, HEAVY, NOT_ON_MINIMUM, TESTS, is_in


def matches_something(pattern):
    path, _, name = pattern.partition("::")
    found = list(TESTS.glob(path))
    if not name:
        return bool(found)
    found += {file.with_name("contract.py") for file in found}  # tests that they inherit
    sources = "".join(file.read_text(encoding="utf-8") for file in found if file.is_file())
    return bool(matching(re.findall(r"def (test_\w+)", sources), name.partition("[[]")[0]))


def test_each_pattern_matches_something():
    patterns = HEAVY + FRONT_ENDS + NOT_ON_MINIMUM
    assert [pattern for pattern in patterns if not matches_something(pattern)] == []


def test_only_a_marker_with_its_reason_keeps_a_test_out_of_ci(request):
    def suites():
        return [name for name in ("core", "extended", "thorough") if is_in(name, request.node)]

    assert suites() == ["core"]
    request.node.add_marker("slow")
    assert suites() == ["extended"]
    request.node.add_marker(pytest.mark.thorough(reason="large: a million rows"))
    assert suites() == ["thorough"]
    request.node.add_marker("thorough", append=False)
    with pytest.raises(pytest.UsageError, match="the reason must"):
        suites()


@pytest.mark.parametrize(
    "source",
    [
        "def test_it(): pytest.skip('no such program')",
        "pytest.importorskip('absent', reason='no such program')\ndef test_it(): pass",
    ],
    ids=["a test", "a module"],
)
def test_a_skip_fails_a_run_without_skips(tmp_path, source):
    (file := tmp_path / "test_it.py").write_text(f"import pytest\n{source}")
    command = [sys.executable, "-m", "pytest", "-p", "tests.suites", "--no-skips", file]
    done = subprocess.run(command, cwd=TESTS.parent, capture_output=True, text=True)
    assert done.returncode != 0
    assert "no such program (a skip is a failure" in done.stdout
