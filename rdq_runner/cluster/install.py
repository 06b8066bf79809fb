"""Installs rdq on every worker of a Citus cluster, and the front on its coordinator.

Each node is migrated by itself, and the front is one transaction. So a run that was interrupted
leaves everything working, and the next one does the rest.
"""

from contextlib import closing
from typing import Any, Final

import psycopg

from rdq_runner.cluster.nodes import Node, listed
from rdq_runner.database import conninfo
from rdq_runner.database.version import NEEDED_SCHEMA, ordinal
from rdq_runner.schema import schema_files
from rdq_runner.schema.bookkeeping import BOOKKEEPING
from rdq_runner.schema.migrate import MigrationError, Report, migrate

Connection = psycopg.Connection[Any]

_BEGIN: Final = f"""
select pg_advisory_xact_lock(hashtextextended('{BOOKKEEPING}', 0));
set local search_path = pg_catalog, pg_temp;
set local check_function_bodies = off;
set local standard_conforming_strings = on;
set local client_min_messages = warning;
set local citus.enable_schema_based_sharding = off;
set local citus.use_citus_managed_tables = off;
set local citus.shard_replication_factor = 1;
set local citus.enable_ddl_propagation = off"""

# The rest of the front, from the catalog of a node. A producer's function that calls nothing
# private is copied. What the front cannot answer says so, also to workers of other languages.
_DERIVED: Final = """
select
  p.oid::regprocedure::text,
  case
    when p.proname = any (rdq._capability_names('producer')) and strpos(d.text, 'rdq._') = 0
      then replace(d.text, 'SECURITY DEFINER', '')
    else format(
      'create or replace function rdq.%I(%s) returns %s language plpgsql'
        ' as $$ begin perform rdq._refuse_front(); end $$',
      p.proname, s.arguments, s.result
    )
  end
from pg_proc p
cross join pg_get_functiondef(p.oid) d (text)
cross join lateral (
  values (pg_get_function_arguments(p.oid), pg_get_function_result(p.oid))
) s (arguments, result)
where p.pronamespace = 'rdq'::regnamespace and left(p.proname, 1) <> '_'
  and strpos(s.arguments || s.result, 'rdq.') = 0
"""

_WRITTEN: Final = """
select p.oid::regprocedure::text
from pg_proc p
where p.pronamespace = 'rdq'::regnamespace and p.xmin = pg_current_xact_id()::xid
"""

_ORDERED_TASKS: Final = """
select s.due + s.scheduled + s.in_flight + s.dead
from rdq.queues q
left join rdq.queue_stats s on s.queue = q.queue and q.lane_order = 'strict'
where q.queue = %s
"""


class ClusterError(Exception):
    """The cluster works as it did before. The message says why, and what to do."""


def install(
    dsn: str, lock_timeout_seconds: float = 5.0, report: Report = lambda line: None
) -> None:
    """Migrate every worker, then create or upgrade the front.

    :param dsn: of the coordinator. Its role becomes the owner of what is new, on every node.
    :raises ClusterError: this is no cluster for rdq, or a node cannot be migrated.
    :raises psycopg.Error: the coordinator cannot be reached, or refuses a statement.
    """
    with closing(conninfo.connect(dsn)) as db:
        _check(db)
        nodes = listed(dsn)
        for node in nodes:
            try:
                report(f"{node.name}: {migrate(node.dsn, lock_timeout_seconds)}")
            except (MigrationError, psycopg.Error) as error:
                raise ClusterError(f"{node.name}: {error}") from error
        with db.transaction():
            db.execute(_BEGIN)
            installed = _front_version(db)
            if ordinal(installed or "") > ordinal(NEEDED_SCHEMA):
                report("the front is newer than this package, and serves it too")
                return
            _load_front(db, nodes[0])
        report(f"front: version: {installed or 'nothing'} -> {_front_version(db)}")


def spread(dsn: str, queue: str, *, by_lane: bool, lock_timeout_seconds: float = 5.0) -> bool:
    """Place the new tasks of a queue by lane, or by the queue's name again.

    :returns: whether that has changed.
    :raises ClusterError: a node lacks the queue, or strict lanes would lose their order.
    :raises psycopg.Error: a server cannot be reached, or refuses a statement.
    """
    with closing(conninfo.connect(dsn)) as db, db.transaction():
        if not _front_version(db):
            raise ClusterError("this database has no front: run rdq-runner cluster install")
        wait = f"{max(1, round(lock_timeout_seconds * 1000))}ms"
        db.execute("select set_config('lock_timeout', %s, true)", [wait])
        db.execute("lock table rdq.spread")
        if not db.execute(
            "insert into rdq.spread values (%s) on conflict do nothing"
            if by_lane
            else "delete from rdq.spread where queue = %s",
            [queue],
        ).rowcount:
            return False
        # A crash may have left submits that are committed here, and not yet visible there.
        db.execute("select recover_prepared_transactions()")
        for node in listed(dsn):
            with closing(conninfo.connect(node.dsn)) as there:
                found = there.execute(_ORDERED_TASKS, [queue]).fetchone()
            if found is None and by_lane:
                raise ClusterError(
                    f'{node.name} has no queue "{queue}": run rdq-runner apply --all-nodes'
                )
            if found and found[0]:
                raise ClusterError(
                    f'{node.name} has unfinished tasks of queue "{queue}", whose lanes are strict:'
                    " new tasks on another node would overtake them. Try again when it is empty"
                )
        return True


def _check(db: Connection) -> None:
    """Refuse a database in which the front cannot work, before any node is changed."""
    if not _value(db, "select to_regproc('citus_is_coordinator') is not null"):
        raise ClusterError("this database has no Citus: on one server, run rdq-runner migrate")
    problems = {
        "this is a worker: connect to the coordinator": "not citus_is_coordinator()",
        "this coordinator has no workers: add them with citus_add_node": """
            not exists (select from pg_dist_node where groupid <> 0 and isactive)""",
        "the coordinator has a whole rdq, where the front would be. Let its tasks finish, export"
        " its dead letters, and run rdq-runner uninstall": "to_regclass('rdq.task') is not null",
        "the coordinator takes shards, and so would own queues: set its shouldhaveshards to false"
        " with citus_set_node_property": """
            exists (select from pg_dist_node where groupid = 0 and shouldhaveshards)""",
    }
    for problem, condition in problems.items():
        if _value(db, f"select {condition}"):
            raise ClusterError(problem)


def _load_front(db: Connection, node: Node) -> None:
    with closing(conninfo.connect(node.dsn)) as there, there.transaction():
        there.execute("set local search_path = pg_catalog, pg_temp")
        derived = there.execute(_DERIVED).fetchall()
    if not _value(db, "select to_regnamespace('rdq')"):
        db.execute("create schema rdq")
    for name in (
        "base/typed.sql",
        "base/failure.sql",
        "cluster/commit.sql",
        "cluster/coordinator/front.sql",
    ):
        db.execute(schema_files.text(name).encode())
    written = {signature for (signature,) in db.execute(_WRITTEN)}
    for signature, statement in derived:
        if signature not in written:
            db.execute(statement.encode())
    db.execute(
        "grant usage on schema rdq to public; grant select on rdq.spread to public;"
        "grant execute on all functions in schema rdq to public;"
        "revoke execute on function rdq._set_up_citus() from public;"
        "select rdq._set_up_citus(); set local citus.enable_ddl_propagation = on"
    )
    db.execute(schema_files.text("cluster/coordinator/route.sql").encode())


def _front_version(db: Connection) -> str | None:
    is_front = _value(db, "select to_regclass('rdq.spread')")
    return str(_value(db, "select rdq.version()")) if is_front else None


def _value(db: Connection, query: str) -> Any:
    return db.execute(query.encode()).fetchall()[0][0]
