import shutil
from contextlib import closing
from uuid import uuid4

import pytest
from psycopg.conninfo import make_conninfo

from rdq_runner.schema import schema_files
from tests.runner.schema.templates import Templates, drop_public
from tests.runner.schema.ways import dump
from tools.template import TEMPLATE, acting_as_owner, clone, drop


@pytest.fixture(scope="module")
def templates(server, server_dsn):
    with closing(Templates(server, server_dsn)) as made:
        yield made


@pytest.fixture
def installed_by(templates, new_database):
    """Returns the owner's DSN of a bare database after an installation, which is done only once."""
    return lambda install: new_database(templates.after(drop_public, install))


@pytest.fixture(scope="session")
def usual_dump(server, server_dsn):
    """The dump of a database in which `migrate` has installed this version."""
    clone(server, name := f"rdq_test_{uuid4().hex}")
    try:
        return dump(acting_as_owner(make_conninfo(server_dsn, dbname=name)))
    finally:
        drop(server, name)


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
