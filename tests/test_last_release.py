"""`make test-last-release` lets the released manual differ only where the changelog says so."""

import shutil
import subprocess
import sys

import pytest

from tests.support.commands import ROOT
from tools.last_release import __main__ as tool
from tools.last_release import changes


def test_the_changelog_has_each_sentence_that_is_quoted():
    assert tool.unannounced((ROOT / "CHANGELOG.md").read_text("utf-8")) == []


def test_a_sentence_counts_only_in_the_newest_section_however_it_is_wrapped(monkeypatch):
    monkeypatch.setattr(changes, "STEPS", {"Add a flag.": (), "Rename a key.": ()})
    monkeypatch.setattr(changes, "EXCUSES", {"test_one": "Stop first.", "test_two": "Wait."})
    changelog = "# Changelog\n\n## 2\n\nAdd a\nflag. Wait.\n\n## 1\n\nRename a key.\n"
    assert tool.unannounced(changelog) == ["Rename a key.", "Stop first."]


def test_a_step_edits_its_page_and_must_find_what_it_replaces(tmp_path):
    (tmp_path / "page.md").write_text("redrive --yes\n")
    step = [changes.Edit("page.md", "--yes\n", "--yes --watch\n")]
    tool.apply(step, tmp_path)
    assert (tmp_path / "page.md").read_text() == "redrive --yes --watch\n"
    with pytest.raises(SystemExit, match=r"page\.md of the last release lacks"):
        tool.apply(step, tmp_path)


@pytest.mark.parametrize("is_excused", [False, True])
@pytest.mark.parametrize("holds", [False, True])
def test_an_excused_test_must_fail_and_any_other_must_pass(tmp_path, is_excused, holds):
    shutil.copy(changes.__file__, tmp_path / "conftest.py")
    with (tmp_path / "conftest.py").open("a") as plugin:
        plugin.write("EXCUSES['test_old.py::test_excused'] = 'A step.'\n")
    name = "test_excused" if is_excused else "test_other"
    (tmp_path / "test_old.py").write_text(f"def {name}(): assert {holds}")
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "--rootdir=."]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == (1 if is_excused == holds else 0), done.stdout
