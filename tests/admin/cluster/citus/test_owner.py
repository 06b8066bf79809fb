"""An owner who is no superuser drains and spreads, or is refused before anything has changed."""

import re

import psycopg
import pytest

from rdq_admin.cluster.drain import DrainError, drain
from rdq_admin.cluster.install import ClusterError, install, spread
from rdq_admin.cluster.nodes import listed
from tests.admin.cluster.citus.shop import (
    as_role,
    ask,
    move_key,
    name_of,
    open_shop,
    queue_on,
    tasks_by_node,
)


@pytest.fixture
def owner(citus):
    """The DSN of the role that has installed the cluster."""
    role = open_shop(citus)
    ask(citus.dsn, f"grant create on database {citus.name} to {role}")
    install(as_role(citus.dsn, role))
    return as_role(citus.dsn, role)


def drain_first(cluster, dsn, **options):
    old = name_of(cluster.workers[0])
    source, *others = sorted(listed(dsn), key=lambda node: node.name != old)
    return drain(source, others, dsn, **options).total()


def pauses(cluster):
    statement = "select 1 from rdq.audit where action = 'pause_queue'"
    return sum(len(ask(dsn, statement)) for dsn in cluster.node_dsns)


def test_the_owner_needs_no_grant_to_spread_or_to_drain_after_a_rebalance(citus, owner):
    queue = queue_on(citus, citus.workers[0])
    ask(owner, "select rdq.submit(%s, 'h', '')", queue)
    move_key(citus, queue, *citus.workers)
    assert drain_first(citus, owner, keep_shards=True) == 1
    assert spread(owner, queue, by_lane=True)


def test_a_whole_drain_first_names_what_a_superuser_must_run(citus, owner):
    ask(owner, "select rdq.submit(%s, 'h', '')", queue_on(citus, citus.workers[0]))
    with pytest.raises(DrainError) as refused:
        drain_first(citus, owner)
    statements = re.findall("As a superuser, run: (.*)", str(refused.value))
    assert (len(statements), pauses(citus)) == (1, 0)
    ask(citus.dsn, statements[0])
    assert (drain_first(citus, owner), tasks_by_node(citus)) == (1, [0, 1])


def test_another_role_is_told_who_the_owner_is(citus, owner):
    queue = queue_on(citus, citus.workers[0])
    name = psycopg.conninfo.conninfo_to_dict(owner)["user"]
    ask(citus.dsn, f"create role not_{name} login")
    other = as_role(citus.dsn, f"not_{name}")
    with pytest.raises(DrainError, match=f'connect as "{name}"'):
        drain_first(citus, other)
    with pytest.raises(ClusterError, match=f'connect as "{name}"'):
        spread(other, queue, by_lane=True)


def test_a_submit_that_is_only_prepared_holds_up_both(citus, owner):
    queue = queue_on(citus, citus.workers[0])
    ask(owner, "select rdq.submit(%s, 'h', '')", queue)
    # Citus lets nobody else prepare a submit, so this takes only its lock.
    node = citus.node_dsns[0]
    ask(node, "begin; lock rdq.task in row exclusive mode; prepare transaction 'left'")
    try:
        with pytest.raises(ClusterError, match="has left prepared"):
            spread(owner, queue, by_lane=True)
        move_key(citus, queue, *citus.workers)
        with pytest.raises(DrainError, match="has left it prepared"):
            drain_first(citus, owner, keep_shards=True, wait_seconds=0)
    finally:
        ask(node, "commit prepared 'left'")
    assert drain_first(citus, owner, keep_shards=True) == 1
