"""No change of the schema passes CI with a revision that other SQL has been published with."""

import re
import shutil
import subprocess

import pytest

from rdq_runner.database.version import REVISION
from tools import revision
from tools.history import ROOT

RELEASE = "release"
FILES = ["sql/base/mutex.sql", "migrations/9999.new.sql", revision.SQL]


@pytest.fixture
def checkout(tmp_path):
    """The files that the tool reads, in a repository whose only commit is the last release."""
    for folder in ("sql/base", "migrations", revision.DJANGO):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    for file in (".gitignore", *revision.PLACES):
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / file, tmp_path / file)
    git(tmp_path, "init", "--quiet", "--initial-branch=main")
    commit(tmp_path)
    git(tmp_path, "branch", RELEASE)
    return tmp_path


def git(folder, *words):
    author = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    return subprocess.check_output(["git", *author, *words], cwd=folder, text=True)


def commit(folder):
    git(folder, "add", ".")
    git(folder, "commit", "--no-gpg-sign", "--quiet", "--message=m")


def edit(file):
    with file.open("a") as opened:
        opened.write("-- changed\n")


def assert_is_refused(checkout, published, file):
    with pytest.raises(SystemExit, match=rf"from {published},.* make revision\n  {file}$"):
        revision.check(checkout, RELEASE)


@pytest.mark.parametrize("file", FILES)
def test_a_change_since_the_last_release_needs_one_rise_for_all_its_edits(checkout, file):
    revision.check(checkout, RELEASE)
    edit(checkout / file)
    assert_is_refused(checkout, RELEASE, file)
    commit(checkout)
    assert_is_refused(checkout, RELEASE, file)
    revision.advance(checkout)
    for _ in range(2):
        revision.check(checkout, RELEASE)
        commit(checkout)
        edit(checkout / file)


@pytest.mark.parametrize("file", FILES)
def test_the_next_change_needs_a_rise_of_its_own(checkout, file):
    revision.advance(checkout)
    commit(checkout)
    git(checkout, "switch", "--quiet", "--create", "next", "--track", "main")
    revision.check(checkout, RELEASE)
    edit(checkout / file)
    assert_is_refused(checkout, "main", file)
    revision.advance(checkout)
    revision.check(checkout, RELEASE)


def test_two_changes_cannot_share_a_revision(checkout):
    revision.advance(checkout)
    edit(checkout / FILES[0])
    commit(checkout)
    git(checkout, "switch", "--quiet", "--create", "other", RELEASE)
    git(checkout, "branch", "--set-upstream-to=main")
    revision.check(checkout, RELEASE)
    revision.advance(checkout)
    commit(checkout)
    assert_is_refused(checkout, "main", FILES[0])


def test_a_detached_checkout_is_compared_with_the_last_release(checkout):
    git(checkout, "switch", "--quiet", "--detach")
    edit(checkout / FILES[0])
    assert_is_refused(checkout, RELEASE, FILES[0])


def test_a_clone_without_the_last_release_is_told_what_it_lacks(checkout):
    with pytest.raises(SystemExit, match="whole history"):
        revision.check(checkout)


def test_the_schema_the_package_the_sdks_yoyo_and_django_get_the_same_revision(checkout):
    previous = max((checkout / revision.DJANGO).glob("0*.py"))
    new = revision.advance(checkout)
    assert new == REVISION + 1
    for file in revision.PLACES:
        before, after = ((folder / file).read_text("utf-8") for folder in (ROOT, checkout))
        assert after == re.sub(rf"(?m)\b{REVISION}(?='?;?$)", str(new), before) != before
    assert [file.name for file in checkout.glob("migrations/revision-*")] == [f"revision-{new}.py"]
    migration = max((checkout / revision.DJANGO).glob("0*.py")).read_text()
    assert f'("rdq", "{previous.stem}")' in migration
    assert f"InstallSchema({new})" in migration


def test_a_file_with_another_revision_is_named_and_nothing_changes(checkout):
    (checkout / "sdks/go/doc.go").write_text("const neededRevision = 7\n")
    commit(checkout)
    with pytest.raises(SystemExit, match=r"sdks/go/doc\.go does not state"):
        revision.advance(checkout)
    assert git(checkout, "status", "--short") == ""
