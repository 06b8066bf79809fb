from collections.abc import Iterator
from contextlib import closing

import pytest

from proof.outages.databases import Databases
from tests.conftest import Connection


@pytest.fixture(scope="module")
def db(server_dsn: str) -> Iterator[Connection]:
    with closing(Databases(server_dsn)) as databases, databases.empty() as session:
        yield session
