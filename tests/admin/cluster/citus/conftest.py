"""Fixtures for the tests on Citus itself. They are skipped unless RDQ_TEST_CITUS is set."""

from uuid import uuid4

import pytest

from rdq_admin.cluster.install import install
from tools import citus as private


@pytest.fixture(scope="session")
def citus_servers():
    folder = private.binaries()
    if folder is None:
        pytest.skip(f"{private.VARIABLE} does not name the programs of a PostgreSQL with Citus")
    # A session that sets synchronous_commit stops in its commit, right after that is in the WAL.
    stalling = {"synchronous_standby_names": "nobody", "synchronous_commit": "local"}
    # Only processes crash here, and a restart would spend seconds on syncing every file.
    with private.servers(folder, {**stalling, "fsync": "off"}) as servers:
        yield servers


@pytest.fixture
def before_citus(citus_servers):
    """A database of the test's own on three servers, which do not have the extension yet."""
    cluster = private.Cluster(citus_servers[0], citus_servers[1:], f"rdq_test_{uuid4().hex}")
    cluster.create()
    yield cluster
    cluster.drop()


@pytest.fixture
def citus(before_citus):
    """A coordinator and two workers, without rdq."""
    before_citus.join()
    return before_citus


@pytest.fixture
def front(citus):
    """The same after ``rdq-runner cluster install``."""
    install(citus.dsn)
    return citus
