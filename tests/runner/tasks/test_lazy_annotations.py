"""Annotations of handlers and hooks are never evaluated: their names may not exist at run time."""

import subprocess
import sys

import pytest

from tests.support.commands import ROOT

MODULE = """
from contextlib import contextmanager
from rdq_runner import Handlers
handlers = Handlers()

@handlers.around
@contextmanager
def hook(task: OnlyForTypeCheckers) -> Iterator[None]:
    yield

@handlers.handler("work")
def work(task: OnlyForTypeCheckers) -> missing.Result: ...

class Work:
    async def __call__(self, task: OnlyForTypeCheckers, connection: Connection[Any]) -> None: ...

handlers.handler("object", transactional=True)(Work())
print(*handlers)
"""


@pytest.mark.parametrize("lazy", ["", "from __future__ import annotations"])
def test_annotations_may_name_what_is_imported_only_for_type_checkers(lazy):
    command = [sys.executable, "-c", lazy + MODULE]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == ("work object\n", "")
