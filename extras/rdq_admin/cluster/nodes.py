"""The nodes of a cluster: the workers of a Citus coordinator, or a list of plain servers."""

import os
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from psycopg.conninfo import conninfo_to_dict, make_conninfo

from rdq_runner.database import conninfo

CONNECT_SECONDS: Final = 10
"""How long a node that does not answer delays a command, unless ``connect_timeout`` is set."""

_WORKERS: Final = """
select nodename, nodeport
from pg_catalog.pg_dist_node
where noderole = 'primary' and isactive and groupid <> 0
order by nodename, nodeport
"""


class NodesError(Exception):
    """The nodes cannot be listed. The message says why, and contains no password."""


@dataclass(frozen=True)
class Node:
    """A server with a whole rdq.

    :param name: ``host:port``, and ``/database`` if another node is on the same server.
    """

    name: str
    dsn: str = field(repr=False)


def listed(dsn: str, servers: Sequence[str] = ()) -> list[Node]:
    """Return these servers as nodes; without any, the workers of the coordinator.

    :param dsn: of the coordinator. It also supplies what a server's connection string lacks.
    :raises NodesError: there are no nodes, or one is given twice.
    :raises psycopg.Error: the coordinator cannot be reached, or a connection string is malformed.
    """
    places = [conninfo_to_dict(server) for server in servers] or _workers(dsn)
    nodes = [_with(dsn, place) for place in places]
    found = [conninfo_to_dict(node) for node in nodes]
    addresses = [_address(parameters) for parameters in found]
    names = [
        f"{address}/{parameters.get('dbname', '')}" if addresses.count(address) > 1 else address
        for address, parameters in zip(addresses, found, strict=True)
    ]
    if twice := [name for name, count in Counter(names).items() if count > 1]:
        raise NodesError(f"the node {twice[0]} is given twice")
    return [Node(name, node) for name, node in zip(names, nodes, strict=True)]


def _workers(dsn: str) -> list[dict[str, Any]]:
    with conninfo.connect(dsn) as db:
        [(has_citus,)] = db.execute("select to_regclass('pg_catalog.pg_dist_node') is not null")
        rows = db.execute(_WORKERS).fetchall() if has_citus else []
    if not rows:
        raise NodesError(
            "this database has no Citus workers: connect to a coordinator, or name each server"
            " with --node"
        )
    return [{"host": host, "port": port} for host, port in rows]


def _with(dsn: str, place: Mapping[str, Any]) -> str:
    """Return a connection string for another server, with the renewable password of this one."""

    def moved(text: str) -> str:
        common = conninfo_to_dict(text)
        common.pop("hostaddr", None)
        common.setdefault("connect_timeout", os.environ.get("PGCONNECT_TIMEOUT", CONNECT_SECONDS))
        return make_conninfo("", **{**common, **place})

    return conninfo.renewable(moved(dsn), lambda: moved(conninfo.current(dsn)))


def _address(parameters: Mapping[str, Any]) -> str:
    if "service" in parameters and "host" not in parameters:
        return str(parameters["service"])
    host = parameters.get("host") or parameters.get("hostaddr") or os.environ.get("PGHOST")
    return f"{host or 'localhost'}:{parameters.get('port') or os.environ.get('PGPORT') or 5432}"
