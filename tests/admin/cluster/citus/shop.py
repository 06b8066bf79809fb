"""An application on Citus, whose table of orders is distributed."""

from uuid import uuid4

import psycopg
from psycopg.conninfo import make_conninfo

from tools.citus import HOST


def ask(dsn, statement, *arguments):
    """Run a statement in a session of its own, and return its rows."""
    with psycopg.connect(dsn, autocommit=True) as db:
        cursor = db.execute(statement, arguments or None)
        return cursor.fetchall() if cursor.description else None


def value(dsn, statement, *arguments):
    [(found,)] = ask(dsn, statement, *arguments)
    return found


def name_of(server):
    return f"{HOST}:{server.port}"


def open_shop(cluster):
    """Create the tables and a role that may write them; return the role."""
    role = f"shop_{uuid4().hex}"
    ask(cluster.dsn, f"create role {role} login")
    ask(
        cluster.dsn,
        "create table orders (id integer primary key); create table notes (id integer);"
        f"select create_distributed_table('orders', 'id'); grant all on orders, notes to {role}",
    )
    return role


def as_role(dsn, role):
    return make_conninfo(dsn, user=role)


def orders_on(cluster, worker):
    """Return ids of orders that are stored on a worker."""
    rows = ask(
        cluster.dsn,
        "select id from generate_series(1, 200) id join pg_dist_shard_placement p"
        " on p.shardid = get_shard_id_for_distribution_column('orders', id) where nodeport = %s",
        worker.port,
    )
    return [id_ for (id_,) in rows]


def queue_on(cluster, worker, settings="{}"):
    """Create, on all nodes, a queue that a worker owns; return its name."""
    owned = "select min('q' || n) from generate_series(1, 50) n where rdq.node_of('q' || n) = %s"
    queue = value(cluster.dsn, owned, name_of(worker))
    for dsn in cluster.node_dsns:
        ask(dsn, "select rdq.create_queue(%s, %s)", queue, settings)
    return queue


def tasks_by_node(cluster):
    return [value(dsn, "select count(*) from rdq.task") for dsn in cluster.node_dsns]


def move_key(cluster, key, source, target):
    """Move the shard of a routing key, as a rebalance does."""
    ask(
        cluster.dsn,
        "select citus_move_shard_placement(get_shard_id_for_distribution_column("
        "'rdq_citus.route', %s::text), %s, %s, %s, %s, 'block_writes')",
        *(key, HOST, source.port, HOST, target.port),
    )
