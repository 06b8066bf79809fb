"""Keeps the revision of the schema ahead of every change of sql/ and migrations/.

python -m tools.revision           raises it, if they have changed since it was last raised
python -m tools.revision --check   fails instead
"""

import re
import subprocess
import sys
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[1]
SQL: Final = "sql/base/revision.sql"
PYTHON: Final = "rdq_runner/database/version.py"
DJANGO: Final = "rdq_runner/django/migrations"
YOYO: Final = "migrations/revision-{}.py"
MIGRATION: Final = """\
from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "{previous}"),)
    operations = (InstallSchema("0.2.{revision}"),)
"""


def unreleased(root: Path) -> list[str]:
    """Return the files that have changed since the revision got its highest number."""

    def git(*words: str) -> str:
        return subprocess.run(
            ["git", *words], cwd=root, check=True, stdout=subprocess.PIPE, text=True
        ).stdout

    if git("rev-parse", "--is-shallow-repository").strip() == "true":
        raise SystemExit("This needs the whole history: run git fetch --unshallow")
    commits = git("log", "--reverse", "--format=%H", "--", SQL).split()
    numbers = {commit: _number(git("show", f"{commit}:{SQL}")) for commit in commits}
    raised = max(numbers, key=numbers.__getitem__)  # the first commit that had it
    if _number((root / SQL).read_text()) > numbers[raised]:
        return []
    folders = ("--", "sql", "migrations")
    changed = git("diff", "--name-only", raised, *folders)
    return (changed + git("ls-files", "--others", "--exclude-standard", *folders)).splitlines()


def advance(root: Path) -> int:
    """Give the schema, the package, yoyo and Django the next revision, and return it."""
    old = _number((root / SQL).read_text())
    for name, line in {SQL: "return '0.2.{}';", PYTHON: "REVISION: Final = {}\n"}.items():
        text = (root / name).read_text()
        (root / name).write_text(text.replace(line.format(old), line.format(old + 1)))
    (root / YOYO.format(old)).rename(root / YOYO.format(old + 1))
    previous = max(path.stem for path in (root / DJANGO).glob("0*.py"))
    migration = root / DJANGO / f"{int(previous[:4]) + 1:04}_revision_{old + 1}.py"
    migration.write_text(MIGRATION.format(previous=previous, revision=old + 1))
    return old + 1


def _number(source: str) -> int:
    return int(re.findall(r"return '0\.2\.(\d+)';", source)[0])


if __name__ == "__main__":
    if changes := unreleased(ROOT):
        if "--check" in sys.argv:
            advice = "These have changed, but the revision has not risen since. Run: make release"
            sys.exit("\n  ".join([advice, *changes]))
        print(f"The revision is now {advance(ROOT)}.")
