"""A task commits together with the application's writes, in every setup that rdq accepts."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import psycopg
import pytest

from rdq_admin.cluster.install import install
from rdq_runner.schema import schema_files
from rdq_runner.schema.install_statement import install_statement
from rdq_runner.schema.migrate import migrate
from rdq_runner.schema.uninstall import uninstall
from tests.admin.cluster.citus.shop import as_role, ask, open_shop, orders_on, queue_on, value
from tests.runner.schema.releases import SECOND, Release
from tests.support.commands import rdq_runner
from tests.support.waiting import FULL, wait_until
from tools.postgres import Server

CRASHES = 20 if FULL else 2
STALLED = "select pid from pg_stat_activity where wait_event = 'SyncRep'"
UNPROTECTED = """
set citus.enable_ddl_propagation = off;
create or replace function rdq._force_two_phase_commit() returns boolean language sql return true
"""


@dataclass
class Placement:
    """A transaction that begins on `origin`, also writes on `remote`, and calls rdq on `home`."""

    origin: Server
    remote: Server
    home: Server
    queue: str = "q"
    table: str = "orders"
    completes: bool = False


def one_node(cluster):
    install(cluster.dsn)
    first, _ = cluster.workers
    return Placement(cluster.coordinator, first, first, queue_on(cluster, first))


def two_nodes(cluster):
    install(cluster.dsn)
    first, second = cluster.workers
    return Placement(cluster.coordinator, first, second, queue_on(cluster, second))


def row_on_the_coordinator(cluster):
    install(cluster.dsn)
    first, _ = cluster.workers
    return Placement(cluster.coordinator, first, first, queue_on(cluster, first), table="notes")


def rdq_on_the_coordinator(cluster):
    migrate(cluster.dsn)
    ask(cluster.dsn, "select rdq.create_queue('q')")
    return Placement(cluster.coordinator, cluster.workers[0], cluster.coordinator)


def completion_on_a_node(cluster):
    install(cluster.dsn)
    first, second = cluster.workers
    return Placement(first, second, first, queue_on(cluster, first), completes=True)


def crash(cluster, at, role, order, stalled):
    """Crash the origin once `stalled` has written its part of the commit.

    :returns: whether the row exists afterwards, and whether the call of rdq has had its effect.
    """
    origin, home, stall = (server.dsn(cluster.name) for server in (at.origin, at.home, stalled))
    alter = f"set citus.enable_ddl_propagation = off; alter role {role}"
    call = "select rdq.submit(%s, %s, '')", [at.queue, f"h{order}"]
    effect = "select exists (select from rdq.task where handler = %s)"
    if at.completes:
        ask(home, call[0], *call[1])
        [claim] = ask(home, "select task_id, claim_token from rdq.claim(null, 'w', 1, '1 hour')")
        call = "select rdq.complete(%s, %s)", claim
        effect = "select status = 'SUCCEEDED' from rdq.tasks where handler = %s"
    ask(stall, f"{alter} set synchronous_commit = on")
    with ThreadPoolExecutor(1) as thread:
        db = psycopg.connect(as_role(origin, role))
        db.execute(f"insert into {at.table} values (%s)", [order])
        db.execute(*call)
        commit = thread.submit(db.commit)
        try:
            wait_until(lambda: ask(stall, STALLED))
        finally:
            at.origin.kill()
        assert isinstance(commit.exception(), psycopg.OperationalError)
        db.close()
    at.origin.start()
    ask(stall, f"{alter} reset synchronous_commit")
    ask(stall, f"select pg_terminate_backend(pid, 30000) from ({STALLED}) s")

    def is_recovered():
        others = "select count(*) from pg_stat_activity where usename = %s"
        if any(value(dsn, others, role) for dsn in cluster.node_dsns):
            return False
        ask(origin, "select recover_prepared_transactions()")
        return not any(ask(dsn, "select from pg_prepared_xacts") for dsn in cluster.node_dsns)

    wait_until(is_recovered)
    row = value(origin, f"select exists (select from {at.table} where id = %s)", order)
    return row, value(home, effect, f"h{order}")


def prepared(cluster, place):
    role = open_shop(cluster)
    at = place(cluster)
    for capability in ("producer", "worker"):
        ask(at.home.dsn(cluster.name), "select rdq.grant_access(%s, %s)", role, capability)
    return at, role, orders_on(cluster, at.remote)


@pytest.mark.parametrize(
    "place",
    [one_node, two_nodes, row_on_the_coordinator, rdq_on_the_coordinator, completion_on_a_node],
)
def test_a_crash_during_the_commit_leaves_both_row_and_task_or_neither(citus, place):
    at, role, orders = prepared(citus, place)
    for _ in range(CRASHES // 2):
        assert crash(citus, at, role, orders.pop(), stalled=at.remote) == (False, False)
        assert crash(citus, at, role, orders.pop(), stalled=at.origin) == (True, True)


@pytest.mark.parametrize(
    ("place", "torn"),
    [
        (rdq_on_the_coordinator, (True, False)),
        (completion_on_a_node, (True, False)),
        (row_on_the_coordinator, (False, True)),
    ],
)
def test_without_the_anchor_the_same_crash_leaves_one_of_them(citus, place, torn):
    at, role, orders = prepared(citus, place)
    ask(at.origin.dsn(citus.name), UNPROTECTED)
    assert crash(citus, at, role, orders.pop(), stalled=at.remote) == torn


def commits_in_two_phases(cluster, order=1):
    """Submit beside an order, and tell whether Citus has recorded a prepared transaction."""
    recorded = "select count(*) from pg_dist_transaction where xmin = %s::text::xid"
    ask(cluster.dsn, "select rdq.create_queue('q')")
    with psycopg.connect(cluster.dsn) as db:
        db.execute("insert into orders values (%s)", [order])
        db.execute("select rdq.submit('q', 'h', '')")
        [(xid,)] = db.execute("select pg_current_xact_id()::xid::text").fetchall()
    return value(cluster.dsn, recorded, xid) == 1


def by_psql(cluster):
    psql = cluster.coordinator.binaries / "psql"
    subprocess.run([psql, "-qf", schema_files.SQL / "install.sql", cluster.dsn], check=True)


def by_a_framework(cluster):
    """The statement of Django and Alembic, and a migration of the application after it."""
    with psycopg.connect(cluster.dsn) as db:
        db.execute(install_statement().encode())
        db.execute("alter table orders add column total integer")
    assert ask(cluster.node_dsns[0], "select total from orders") == []


def by_migrate(cluster):
    migrate(cluster.dsn)


@pytest.mark.parametrize("way", [by_psql, by_a_framework, by_migrate])
def test_each_way_to_install_on_a_coordinator_is_safe_and_leaves_the_workers_alone(citus, way):
    open_shop(citus)
    way(citus)
    assert commits_in_two_phases(citus)
    schemas = "select nspname from pg_namespace where nspname like 'rdq%'"
    assert ask(citus.node_dsns[0], schemas) == [("rdq_citus",)]
    uninstall(citus.dsn)
    assert ask(citus.dsn, schemas) == ask(citus.node_dsns[0], schemas) == []


def test_an_owner_who_is_no_superuser_installs_on_a_coordinator(citus):
    role = open_shop(citus)
    ask(citus.dsn, f"grant create on database {citus.name} to {role}")
    migrate(as_role(citus.dsn, role))
    assert commits_in_two_phases(citus)


def test_an_upgrade_of_0_2_0_on_a_coordinator_makes_it_safe(before_citus, tmp_path):
    cluster = before_citus
    cluster.join(workers=1)
    role = open_shop(cluster)
    Release.unpack(SECOND, tmp_path).run(cluster.dsn, "migrate")
    assert not commits_in_two_phases(cluster)
    migrate(cluster.dsn)
    assert commits_in_two_phases(cluster, order=2)
    ask(cluster.dsn, "select rdq.grant_access(%s, 'admin')", role)
    ask(cluster.dsn, "select citus_add_node('127.0.0.1', %s)", cluster.workers[1].port)
    open_to_public = (
        "select proname from pg_proc where pronamespace = to_regnamespace('rdq')"
        " and has_function_privilege('public', oid, 'execute')"
    )
    assert [ask(dsn, open_to_public) for dsn in cluster.node_dsns] == [[], []]
    ask(cluster.dsn, "select rdq.revoke_access(%s, 'admin')", role)


def test_citus_after_rdq_is_refused_until_rdq_is_set_up_for_it(before_citus):
    cluster = before_citus
    migrate(cluster.dsn)
    findings = "select severity from rdq.doctor() where finding like '%Citus%'"
    with psycopg.connect(cluster.dsn, autocommit=True) as db:
        db.execute("select rdq.create_queue('q'); select rdq.submit('q', 'h', '')")
        [claim] = db.execute("select task_id, claim_token from rdq.claim(null, 'w', 1, '1 hour')")
        cluster.join()
        db.execute("select rdq.submit('q', 'h', '')")
        assert ask(cluster.dsn, findings) == [("warning",)]
        open_shop(cluster)
        assert ask(cluster.dsn, findings) == [("error",)]
        for call in (
            "submit('q', 'h', '')",
            "submit_many('q', '{h}', '{x}'::bytea[])",
            "submit_many('q', '[]')",
            f"complete('{claim[0]}', '{claim[1]}')",
        ):
            with pytest.raises(psycopg.Error, match="not set up for Citus") as refusal:
                db.execute(f"select rdq.{call}")
            assert "rdq-runner migrate --reload" in refusal.value.diag.message_hint
        assert rdq_runner("migrate", "--reload", RDQ_DSN=cluster.dsn).returncode == 0
        assert db.execute("select rdq.complete(%s, %s)", claim).fetchone() == (True,)
    assert ask(cluster.dsn, findings) == []
    assert commits_in_two_phases(cluster)


def test_the_trigger_on_a_plain_table_submits_where_rdq_is_on_the_coordinator(citus):
    migrate(citus.dsn)
    with psycopg.connect(citus.dsn, autocommit=True) as db:
        db.execute("select rdq.create_queue('q'); create table plain (id integer)")
        db.execute("""
            create trigger hook after insert on plain
            for each row execute function rdq.submit_row('q', 'h')""")
        db.execute("insert into plain values (1), (2)")
    assert value(citus.dsn, "select count(*) from rdq.due") == 2
    assert value(citus.node_dsns[0], "select to_regnamespace('rdq')") is None
