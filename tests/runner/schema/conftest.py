import shutil
from functools import cache
from uuid import uuid4

import pytest

from rdq_runner.schema import schema_files
from tests.runner.schema.releases import Release
from tools.template import TEMPLATE


@pytest.fixture(scope="session")
def release_of(tmp_path_factory):
    return cache(lambda commit: Release.unpack(commit, tmp_path_factory.mktemp("release")))


@pytest.fixture
def installed(new_database):
    """The owner's DSN of a database in which this version was installed."""
    return new_database(TEMPLATE)


@pytest.fixture
def next_release(tmp_path, monkeypatch):
    """Make `migrate` carry another release: this one with a file changed or added."""
    for folder in (schema_files.SQL, schema_files.MIGRATIONS):
        shutil.copytree(folder, tmp_path / folder.name)
    monkeypatch.setattr(schema_files, "MIGRATIONS", tmp_path / "migrations")
    monkeypatch.setattr(schema_files, "SQL", tmp_path / "sql")
    return lambda name, text: (tmp_path / name).write_text(text)


@pytest.fixture
def new_role(server):
    """Create roles. List it before the fixtures of databases, so that it outlives them."""
    names = []

    def create():
        names.append(f"rdq_role_{uuid4().hex}")
        server.execute(f"create role {names[-1]}")
        return names[-1]

    yield create
    for name in names:
        server.execute(f"drop role if exists {name}")
