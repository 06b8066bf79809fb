"""Runs pytest on all cores, and lets the path of pgTAP files stand for their tests.

python -m tools.test                                          everything
python -m tools.test tests/sql/engine/claim tests/test_x.py   some of it; options go to pytest
"""

import os
import sys
from collections.abc import Sequence
from pathlib import Path

ROOT = Path(__file__).parents[1]


def has_pgtap(argument: str) -> bool:
    path = Path(argument)
    return argument.startswith("tests/sql") and (path.suffix == ".sql" or any(path.rglob("*.sql")))


def main(arguments: Sequence[str]) -> None:
    os.chdir(ROOT)
    pgtap = [given for given in arguments if has_pgtap(given)]
    options = [given for given in arguments if not (given in pgtap and given.endswith(".sql"))]
    if pgtap:
        options += [*(f"--pgtap={given}" for given in pgtap), "tests/sql/test_pgtap.py"]
    # One file gains nothing from workers. Many tests wait, so a core can serve two.
    paths = [option for option in options if option.startswith("tests")]
    if len(paths) != 1 or Path(paths[0]).is_dir():
        workers = min(2 * (os.cpu_count() or 1), 8)
        # A file stays together, to share its fixtures.
        options = ["-n", str(workers), "--dist=loadfile", *options]
    os.execv(sys.executable, [sys.executable, "-m", "pytest", *options])


if __name__ == "__main__":
    main(sys.argv[1:])
