"""`make test-last-release` excuses a test only for one of four reasons, and only if it fails."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.support.commands import ROOT
from tools.last_release import expected


def test_the_newest_section_of_the_changelog_names_each_corrected_result():
    newest = re.split("(?m)^## ", (ROOT / "CHANGELOG.md").read_text("utf-8"))[1]
    corrected = " ".join(newest.partition("### Corrected results")[2].split("\n### ")[0].split())
    assert [each for each in expected.CORRECTED if each not in corrected] == []


def test_each_listed_test_is_excused_for_its_own_reason():
    for kind, table in expected.KINDS.items():
        for reason, tests in table.items():
            assert {expected.excuse(f"tests/{test}") for test in tests} == {f"{kind}: {reason}"}


@pytest.mark.parametrize(
    ("file", "name", "holds", "is_accepted"),
    [
        ("test_old.py", "test_listed", False, True),
        ("test_old.py", "test_listed", True, False),
        ("test_old.py", "test_other", False, False),
        ("test_old.py", "test_other", True, True),
        ("sql/model/test_old.py", "test_listed", False, True),
        ("sql/model/test_old.py", "test_listed", True, True),
        ("sql/model/test_old.py", "test_other", False, False),
    ],
)
def test_a_listed_test_must_fail_unless_it_is_generated_and_any_other_must_pass(
    tmp_path, file, name, holds, is_accepted
):
    shutil.copy(expected.__file__, tmp_path / "conftest.py")
    with (tmp_path / "conftest.py").open("a") as plugin:
        plugin.write(f"PRIVATE['a reason'] = ('{file}::test_listed',)\n")
    (tmp_path / "tests/sql/model").mkdir(parents=True)
    (tmp_path / "tests" / file).write_text(f"def {name}(): assert {holds}")
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "--rootdir=."]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == (0 if is_accepted else 1), done.stdout
