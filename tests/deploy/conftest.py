"""The files of deploy/, roles with few rights, and exporters."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final
from uuid import uuid4

import pytest
import yaml
from psycopg.conninfo import make_conninfo

from tests.conftest import Connection
from tests.support.commands import ROOT
from tests.support.runners import RunnerProcess
from tests.support.watching import Watched

DEPLOY: Final = ROOT / "deploy"
NO_SERVER: Final = "host=127.0.0.1 port=1"

Role = Callable[..., str]
Export = Callable[[str], Watched]


def manifests(name: str) -> list[Any]:
    """Return the objects in one file for Kubernetes."""
    return list(yaml.safe_load_all((DEPLOY / "kubernetes" / name).read_text()))


@pytest.fixture
def role(database: str, db: Connection) -> Iterator[Role]:
    """Give the test's role some capabilities in the queue q, and return its DSN."""
    name = f"rdq_test_{uuid4().hex}"
    db.execute(f"create role {name}")

    def grant(*capabilities: str) -> str:
        for capability in capabilities:
            db.execute("select rdq.grant_access(%s, %s, '{q}')", [name, capability])
        return make_conninfo(database, options=f"-c role={name}")

    yield grant
    db.execute(f"drop owned by {name}; drop role {name}")


@pytest.fixture
def export(tmp_path: Path) -> Iterator[Export]:
    """Start an exporter on a DSN."""
    with ExitStack() as stack:
        yield lambda dsn: Watched(
            stack.enter_context(RunnerProcess(dsn, tmp_path, "--metrics-port", "0", exporter=True))
        )
