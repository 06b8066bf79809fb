"""Runs pytest on all cores, and lets the path of pgTAP files stand for their tests.

python -m tools.test                                            everything
python -m tools.test pgtap_tests/engine/claim tests/test_x.py   some of it; options go to pytest
"""

import os
import sys
from collections.abc import Sequence
from pathlib import Path

ROOT = Path(__file__).parents[1]


def main(arguments: Sequence[str]) -> None:
    os.chdir(ROOT)
    pgtap = [given for given in arguments if given.startswith("pgtap_tests")]
    options = [given for given in arguments if given not in pgtap]
    if pgtap:
        options += [*(f"--pgtap={given}" for given in pgtap), "tests/sql/test_pgtap.py"]
    # One file gains nothing from workers. Many tests wait, so a core can serve more than two.
    paths = [given for given in arguments if given.startswith(("tests", "pgtap_tests"))]
    if os.environ.get("RDQ_TEST_FULL"):  # it checks times, so one test runs at once
        options = ["--timeout=3600", *options]
    elif len(paths) != 1 or Path(paths[0]).is_dir():
        workers = min(2 * (os.cpu_count() or 1) + 1, 8)
        options = ["-n", str(workers), *options]
    # Images of containers often set this. Each worker would compile pytest's plugins again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    os.execv(sys.executable, [sys.executable, "-m", "pytest", *options])


if __name__ == "__main__":
    main(sys.argv[1:])
