"""No change of the schema passes CI without a higher revision."""

import shutil
import subprocess

import pytest

from tools import revision


@pytest.fixture
def checkout(tmp_path):
    for folder in ("sql/base", "migrations", "rdq_runner/database", revision.DJANGO):
        shutil.copytree(revision.ROOT / folder, tmp_path / folder)
    shutil.copy(revision.ROOT / ".gitignore", tmp_path)
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    commit(tmp_path)
    return tmp_path


def commit(folder):
    author = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    for words in (("add", "."), (*author, "commit", "--no-gpg-sign", "--quiet", "--message=m")):
        subprocess.run(["git", *words], cwd=folder, check=True)


@pytest.mark.parametrize("file", ["sql/base/mutex.sql", "migrations/9999.new.sql", revision.SQL])
def test_a_change_is_unreleased_until_the_revision_rises_after_it(checkout, file):
    for _ in range(2):
        assert revision.unreleased(checkout) == []
        with (checkout / file).open("a") as opened:
            opened.write("-- changed\n")
        assert revision.unreleased(checkout) == [file]
        commit(checkout)
        assert revision.unreleased(checkout) == [file]
        revision.advance(checkout)
        assert revision.unreleased(checkout) == []
        commit(checkout)


def test_the_schema_the_package_and_django_get_the_same_revision(checkout):
    previous = max((checkout / revision.DJANGO).glob("0*.py"))
    new = revision.advance(checkout)
    assert f"return '0.2.{new}';" in (checkout / revision.SQL).read_text()
    assert f"REVISION: Final = {new}\n" in (checkout / revision.PYTHON).read_text()
    migration = max((checkout / revision.DJANGO).glob("0*.py")).read_text()
    assert f'("rdq", "{previous.stem}")' in migration
    assert f'InstallSchema("0.2.{new}")' in migration
