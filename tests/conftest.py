"""Fixtures for all tests: a server for the run, and a database for each test that asks for one."""

import fcntl
import gc
import os
import signal
import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, closing
from functools import cache
from pathlib import Path
from typing import Any

import psycopg
import pytest
from hypothesis import HealthCheck, settings

from tests.runner.schema.releases import PACKAGES, Release
from tests.support.pool import Pool
from tools import data_folders
from tools.postgres import major_version
from tools.template import ensure_template
from tools.testbed import chosen_binaries, obtain

pytest_plugins = [
    "tests.suites",
    "tests.support.new_databases",
    "tests.support.poolers",
    "tests.support.queues",
    "tests.support.runners",
    "tests.support.servers",
    "tests.support.browsers",
]

# The same examples in each run, however long they take.
settings.register_profile(
    "rdq", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("rdq")

Connection = psycopg.Connection[Any]
Connect = Callable[..., Connection]


def pytest_configure(config: pytest.Config) -> None:
    """Start a server for this process, unless RDQ_TEST_DSN names one."""
    # A shell ignores SIGINT for what runs in the background, and nohup SIGHUP; what we start would
    # inherit that.
    for ignored, usual in (
        (signal.SIGINT, signal.default_int_handler),
        (signal.SIGHUP, signal.SIG_DFL),
    ):
        if signal.getsignal(ignored) is signal.SIG_IGN:
            signal.signal(ignored, usual)
    # Images of containers often set this. Each process that a test starts would compile rdq again.
    if os.environ.pop("PYTHONDONTWRITEBYTECODE", None):
        sys.dont_write_bytecode = False
    stack = ExitStack()
    config.add_cleanup(stack.close)
    is_worker = hasattr(config, "workerinput")
    if not is_worker:
        stack.enter_context(data_folders.shared())
    if "RDQ_TEST_DSN" in os.environ or config.option.collectonly:
        return
    binaries = chosen_binaries()
    print(f"PostgreSQL: version {major_version(binaries)}, from {binaries}")
    # Each of xdist's workers has a server of its own. A long transaction in any database keeps
    # dead rows alive in all others, which tests that count pages would notice.
    if is_worker or not config.getoption("numprocesses", None):
        os.environ["RDQ_TEST_DSN"] = stack.enter_context(obtain(copied=is_worker))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Let one worker collect first, so that the others find its bytecode and compile nothing."""
    with Path(os.environ[data_folders.VARIABLE], "collection.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            fcntl.flock(lock, fcntl.LOCK_SH)
        # The garbage collector is spared all modules and tests, now and later: looking through them
        # stalls every thread.
        gc.disable()
        try:
            return (yield)
        finally:
            gc.freeze()
            gc.enable()


@pytest.fixture(scope="session")
def server_dsn() -> str:
    """A superuser's DSN of the server that has the template."""
    dsn = os.environ["RDQ_TEST_DSN"]
    ensure_template(dsn)
    return dsn


@pytest.fixture(scope="session")
def server(server_dsn: str) -> Iterator[Connection]:
    """A superuser's session outside of the databases of the tests."""
    with psycopg.connect(server_dsn, autocommit=True) as connection:
        yield connection


@pytest.fixture(scope="session")
def past_restart_grace(server: Connection) -> None:
    """For tests that move a lease into the past, and expect it to be reclaimed.

    For 15 seconds after the server has started, rdq spares every lease from before the start.
    """
    server.execute("select pg_sleep_until(pg_postmaster_start_time() + interval '15 seconds')")


@pytest.fixture(scope="session")
def database_pool(server: Connection, server_dsn: str) -> Iterator[Pool]:
    with closing(Pool(server, server_dsn)) as pool:
        yield pool


@pytest.fixture
def database(database_pool: Pool) -> Iterator[str]:
    """A superuser's DSN of a database of the test's own, with the schema installed."""
    with database_pool.database() as dsn:
        yield dsn


@pytest.fixture
def connect(database: str) -> Iterator[Connect]:
    """Open further sessions in the test's database: ``connect(autocommit=False)``."""
    with ExitStack() as stack:

        def open_session(autocommit: bool = True, **options: Any) -> Connection:
            return stack.enter_context(psycopg.connect(database, autocommit=autocommit, **options))

        yield open_session


@pytest.fixture
def db(connect: Connect) -> Connection:
    """A session in the test's database, in autocommit."""
    return connect()


@pytest.fixture(scope="session")
def release_of(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Release]:
    """Returns the release of a commit, which is unpacked only once."""

    @cache
    def unpack(commit: str) -> Release:
        release: Release = Release.unpack(commit, tmp_path_factory.mktemp("release"), *PACKAGES)
        return release

    return unpack
