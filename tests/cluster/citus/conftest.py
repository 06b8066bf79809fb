"""Fixtures for the tests on Citus itself. They are skipped unless RDQ_TEST_CITUS is set."""

from uuid import uuid4

import pytest

from tools import citus as private


@pytest.fixture(scope="session")
def citus_servers():
    folder = private.binaries()
    if folder is None:
        pytest.skip(f"{private.VARIABLE} does not name the programs of a PostgreSQL with Citus")
    with private.servers(folder) as servers:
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
