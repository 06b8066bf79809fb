"""A private Citus cluster for the tests and the benchmark: a coordinator and two workers."""

import os
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import psycopg
from psycopg import sql

from tools.postgres import Server

VARIABLE: Final = "RDQ_TEST_CITUS"
HOST: Final = "127.0.0.1"

_SETTINGS: Final = {
    "shared_preload_libraries": "citus",
    "citus.enable_statistics_collection": "off",
    "citus.local_hostname": HOST,
    "citus.node_conninfo": "sslmode=disable",
    "citus.shard_count": 8,
    "max_prepared_transactions": 100,
    "wal_level": "logical",
}


@dataclass(frozen=True)
class Cluster:
    """A database that has Citus on all three servers."""

    coordinator: Server
    workers: list[Server]
    name: str

    @property
    def dsn(self) -> str:
        """A superuser's DSN of the coordinator."""
        return self.coordinator.dsn(self.name, host=HOST)

    @property
    def node_dsns(self) -> list[str]:
        """A superuser's DSN of each worker."""
        return [worker.dsn(self.name, host=HOST) for worker in self.workers]

    def create(self) -> None:
        """Create the database on all servers, still without Citus."""
        for server in (self.coordinator, *self.workers):
            with psycopg.connect(server.dsn(), autocommit=True) as db:
                db.execute(sql.SQL("create database {}").format(sql.Identifier(self.name)))

    def join(self, workers: int = 2) -> None:
        """Create the extension everywhere, and add this many workers to the coordinator."""
        for dsn in (*self.node_dsns, self.dsn):
            with psycopg.connect(dsn, autocommit=True) as db:
                db.execute("create extension citus")
        with psycopg.connect(self.dsn, autocommit=True) as db:
            db.execute("select citus_set_coordinator_host(%s, %s)", [HOST, self.coordinator.port])
            for worker in self.workers[:workers]:
                db.execute("select citus_add_node(%s, %s)", [HOST, worker.port])

    def drop(self) -> None:
        """Drop the database, and start the servers that a test has left stopped."""
        for server in (self.coordinator, *self.workers):
            if not (server.data / "postmaster.pid").exists():
                server.start()
            with psycopg.connect(server.dsn(), autocommit=True) as db:
                statement = sql.SQL("drop database {} with (force)")
                db.execute(statement.format(sql.Identifier(self.name)))


def binaries() -> Path | None:
    """Return the folder of the programs of a PostgreSQL that has Citus, if one is named."""
    return Path(os.environ[VARIABLE]) if os.environ.get(VARIABLE) else None


@contextmanager
def servers(folder: Path, settings: Mapping[str, object] | None = None) -> Iterator[list[Server]]:
    """Run three servers that have loaded Citus."""
    with ExitStack() as stack:
        yield [
            stack.enter_context(Server(folder, {**_SETTINGS, **(settings or {})})) for _ in range(3)
        ]
