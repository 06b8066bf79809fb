"""The revision of the schema, which rises once for each change of the SQL that reaches main.

python -m tools.revision           raises it
python -m tools.revision --check   fails if other SQL has been published with the same revision
"""

import re
import subprocess
import sys
from pathlib import Path
from typing import Final

from tools.history import LAST_RELEASE, ROOT

SQL: Final = "sql/base/revision.sql"
PLACES: Final = {
    SQL: r"return (?:'0\.2\.)?",
    "rdq_runner/database/version.py": r"REVISION: Final = ",
    "sdks/go/doc.go": r"neededRevision = ",
    "sdks/java/worker/src/main/java/rdq/worker/Calls.java": r"NEEDED_REVISION = ",
    "sdks/typescript/src/worker/calls.ts": r"NEEDED_REVISION = ",
}
"""The files that state the revision, each with a pattern of what precedes the number."""
DJANGO: Final = "rdq_runner/django/migrations"
YOYO: Final = "migrations/revision-{}.py"
MIGRATION: Final = """\
from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "{previous}"),)
    operations = (InstallSchema({revision}),)
"""


def advance(root: Path) -> int:
    """Give the schema, the package, the SDKs, yoyo and Django the next revision, and return it."""
    old = _number((root / SQL).read_text("utf-8"))
    new = old + 1
    texts = {}
    for name, before in PLACES.items():
        text = (root / name).read_text("utf-8")
        texts[name], found = re.subn(rf"\b({before}){old}\b", rf"\g<1>{new}", text)
        if not found:
            raise SystemExit(f"{name} does not state the revision {old}")
    (root / YOYO.format(old)).rename(root / YOYO.format(new))
    for name, text in texts.items():
        (root / name).write_text(text, "utf-8")
    previous = max(path.stem for path in (root / DJANGO).glob("0*.py"))
    migration = root / DJANGO / f"{int(previous[:4]) + 1:04}_revision_{new}.py"
    migration.write_text(MIGRATION.format(previous=previous, revision=new), "utf-8")
    return new


def check(root: Path, last_release: str = LAST_RELEASE) -> None:
    """Fail if the last release or the upstream branch has this revision, but other SQL."""
    revision = _number((root / SQL).read_text("utf-8"))
    folders = ("--", "sql", "migrations")
    untracked = _git(root, "ls-files", "--others", "--exclude-standard", *folders)
    for published in (last_release, *_upstream(root)):
        changed = _git(root, "diff", "--name-only", published, *folders) + untracked
        if changed and revision == _number(_git(root, "show", f"{published}:{SQL}")):
            advice = f"These differ from {published}, which has revision {revision} too."
            raise SystemExit("\n  ".join([f"{advice} Run: make revision", *changed.splitlines()]))


def _upstream(root: Path) -> list[str]:
    """Return the branch that the current one follows, if there is one."""
    command = ["git", "rev-parse", "--abbrev-ref", "@{upstream}"]
    done = subprocess.run(command, cwd=root, capture_output=True, text=True)
    return [] if done.returncode else [done.stdout.strip()]


def _git(root: Path, *words: str) -> str:
    done = subprocess.run(["git", *words], cwd=root, capture_output=True, text=True)
    if done.returncode:
        raise SystemExit(f"This needs a clone with the whole history: {done.stderr.strip()}")
    return done.stdout


def _number(source: str) -> int:
    return int(re.findall(r"return '0\.2\.(\d+)';", source)[0])


if __name__ == "__main__":
    if "--check" in sys.argv:
        check(ROOT)
    else:
        print(f"The revision is now {advance(ROOT)}.")
