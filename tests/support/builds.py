"""What is expensive to build, and the same for all tests."""

import fcntl
import os
import pickle
from collections.abc import Callable
from pathlib import Path
from typing import cast

import pytest


def once[Built](folders: pytest.TempPathFactory, build: Callable[[Path], Built]) -> Built:
    """Call `build` with an empty folder once in a run, and give each of its workers the result."""
    base = folders.getbasetemp()
    shared = base.parent if "PYTEST_XDIST_WORKER" in os.environ else base
    result = shared / f"{build.__module__}.{build.__name__}.pickle"
    with result.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not result.exists():
            result.write_bytes(pickle.dumps(build(folders.mktemp(build.__name__))))
        return cast("Built", pickle.loads(result.read_bytes()))
