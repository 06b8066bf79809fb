"""Installs rdq on every worker of a Citus cluster, and the front on its coordinator.

Each node is migrated by itself, and the front is one transaction. So a run that was interrupted
leaves everything working, and the next one does the rest.
"""

from collections.abc import Sequence
from contextlib import ExitStack, closing
from typing import Any, Final

import psycopg

from rdq_admin.cluster import prepared, state
from rdq_admin.cluster.findings import owners
from rdq_admin.cluster.nodes import Node, listed
from rdq_admin.cluster.rights import owner_if_other
from rdq_runner.database import conninfo
from rdq_runner.database.version import REVISION
from rdq_runner.schema import schema_files
from rdq_runner.schema.bookkeeping import BOOKKEEPING
from rdq_runner.schema.migrate import MigrationError, Report, installed_revision, migrate, named

Connection = psycopg.Connection[Any]

FRONT_FILES: Final = (
    *("base/revision.sql", "base/marks.sql", "base/storable.sql", "base/template.sql"),
    *("base/url.sql", "base/failure.sql", "base/named_stack.sql"),
    *("cluster/commit.sql", "cluster/coordinator/front.sql"),
)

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
# That is in SQL, because PL/pgSQL refuses a parameter that has the name of a result column.
# A trigger function is left out, so that creating the trigger fails, and not each write after it.
_DERIVED: Final = """
select
  p.oid::regprocedure::text,
  case
    when p.proname = any (rdq._capability_names('producer')) and strpos(d.text, 'rdq._') = 0
      then replace(d.text, 'SECURITY DEFINER', '')
    when p.prokind = 'p' then format(
      'create or replace procedure rdq.%I(%s) language sql as $$ select rdq._refuse_front() $$',
      p.proname, s.arguments
    )
    else format(
      'create or replace function rdq.%I(%s) returns %s language sql'
        ' as $$ select rdq._refuse_front(); select %s $$',
      p.proname, s.arguments, s.result, coalesce((
        select string_agg('null::' || a.type::regtype, ', ' order by a.place)
        from unnest(p.proallargtypes, p.proargmodes) with ordinality a (type, mode, place)
        where a.mode in ('o', 'b', 't')
      ), 'null::' || p.prorettype::regtype)
    )
  end
from pg_proc p
cross join pg_get_functiondef(p.oid) d (text)
cross join lateral (
  values (pg_get_function_arguments(p.oid), pg_get_function_result(p.oid))
) s (arguments, result)
where p.oid = any (array(select rdq._own_routines())) and left(p.proname, 1) <> '_'
  and strpos(concat(s.arguments, s.result), 'rdq.') = 0 and p.prorettype <> 'trigger'::regtype
"""

_WRITTEN: Final = """
select p.oid::regprocedure::text
from pg_proc p
where p.pronamespace = 'rdq'::regnamespace and p.xmin = pg_current_xact_id()::xid
"""

# What refuses in place of a function that the nodes have dropped.
_STALE: Final = """
select string_agg(p.oid::regprocedure::text, ', ')
from pg_proc p
where p.pronamespace = 'rdq'::regnamespace and p.xmin <> pg_current_xact_id()::xid
  and starts_with(p.prosrc, ' select rdq._refuse_front()')
"""

_WITH_KEYS: Final = """
select p.nodename || ':' || p.nodeport
from pg_dist_shard s join pg_dist_shard_placement p using (shardid)
where s.logicalrelid = 'rdq_citus.route'::regclass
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
    """Migrate every worker, set up new ones like the others, then create or upgrade the front.

    :param dsn: of the coordinator. Its role becomes the owner of what is new, on every node.
    :raises ClusterError: this is no cluster for rdq, or a node cannot be migrated.
    :raises psycopg.Error: the coordinator cannot be reached, or refuses a statement.
    """
    with closing(conninfo.connect(dsn)) as db:
        _check(db)
    nodes = listed(dsn)
    model = None
    for node in nodes:
        try:
            migrated = migrate(node.dsn, lock_timeout_seconds)
        except (MigrationError, psycopg.Error) as error:
            raise ClusterError(f"{node.name}: {error}") from error
        report(f"{node.name}: {migrated}")
        # The front is a mix of this package's files and a node's functions, which must match.
        with closing(conninfo.connect(node.dsn)) as there:
            if installed_revision(there) == REVISION:
                model = model or node
    # A new connection, because the nodes may have taken longer than idle_session_timeout.
    with closing(conninfo.connect(dsn)) as db:
        _set_up_new_nodes(db, nodes, report)
        with db.transaction():
            db.execute(_BEGIN)
            installed = _front_version(db)
            revision = installed_revision(db) if installed else 0
            if revision > REVISION:
                report("the front is newer than this package, and serves it too")
                return
            if model is None and revision == REVISION:
                report("the nodes are newer than this package, so the front stays as it is")
                return
            if model is None:
                raise ClusterError("the nodes are newer than this package: use theirs to install")
            _load_front(db, model)
        report(f"front: schema: {named(installed)} -> {named(_front_version(db))}")


def spread(dsn: str, queue: str, *, by_lane: bool, lock_timeout_seconds: float = 5.0) -> bool:
    """Place the new tasks of a queue by lane, or by the queue's name again.

    The nodes that get its tasks from now on first adopt its pauses, lanes, endpoints and policies.

    :returns: whether that has changed.
    :raises ClusterError: a node lacks the queue, or strict lanes would lose their order.
    :raises psycopg.Error: a server cannot be reached, or refuses a statement.
    """
    with closing(conninfo.connect(dsn)) as db, db.transaction():
        if not _front_version(db):
            raise ClusterError("this database has no front: run rdq-runner cluster install")
        if owner := owner_if_other(db, "spread"):
            raise ClusterError(f'connect as "{owner}", the role that owns rdq')
        wait = f"{max(1, round(lock_timeout_seconds * 1000))}ms"
        db.execute("select set_config('lock_timeout', %s, true)", [wait])
        db.execute("lock table rdq.spread")
        [home] = owners(db, [(queue, None, None)])
        if not db.execute(
            "insert into rdq.spread values (%s) on conflict do nothing"
            if by_lane
            else "delete from rdq.spread where queue = %s",
            [queue],
        ).rowcount:
            return False
        prepared.recover(db)
        nodes = listed(dsn)
        for node in nodes:
            with closing(conninfo.connect(node.dsn)) as there:
                if prepared.exist(there):
                    raise ClusterError(
                        f"{node.name} has a submit that a crash has left prepared."
                        f" {prepared.ADVICE}; then try again"
                    )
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
        if not by_lane:
            [home] = owners(db, [(queue, None, None)])
        one, rest = [n for n in nodes if n.name == home], [n for n in nodes if n.name != home]
        _share(queue, *((one, rest) if by_lane else (rest, one)))
        return True


def _share(queue: str, givers: Sequence[Node], takers: Sequence[Node]) -> None:
    settings = []
    for node in givers:
        with closing(conninfo.connect(node.dsn)) as there:
            settings += [s for s in state.read(there) if s.queue == queue and s.kind != "queue"]
    for node in takers:
        with closing(conninfo.connect(node.dsn)) as there:
            state.adopt(there, settings)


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


def _set_up_new_nodes(db: Connection, nodes: Sequence[Node], report: Report) -> None:
    """Copy what operators have set to each node that has no queue, or owns no routing key."""
    front = db if _front_version(db) else None
    with_keys = {name for (name,) in db.execute(_WITH_KEYS)} if front else None
    with ExitStack() as stack:
        sessions = {node.name: stack.enter_context(conninfo.connect(node.dsn)) for node in nodes}
        found = {name: state.read(there) for name, there in sessions.items()}
        old = {
            name: settings
            for name, settings in found.items()
            if any(s.kind == "queue" for s in settings) and (with_keys is None or name in with_keys)
        }
        new = [name for name in sessions if name not in old]
        wanted = state.for_a_new_node(old, front) if new else []
        for name in new:
            state.adopt(sessions[name], wanted)
            if {*state.read(sessions[name])} != {*found[name]}:
                report(f"{name}: has got the queues, pauses, lanes, endpoints and grants it lacked")


def _load_front(db: Connection, node: Node) -> None:
    with closing(conninfo.connect(node.dsn)) as there, there.transaction():
        there.execute("set local search_path = pg_catalog, pg_temp")
        derived = there.execute(_DERIVED).fetchall()
    if not _value(db, "select to_regnamespace('rdq')"):
        db.execute("create schema rdq")
    for name in FRONT_FILES:
        db.execute(schema_files.text(name).encode())
    written = {signature for (signature,) in db.execute(_WRITTEN)}
    for signature, statement in derived:
        if signature not in written:
            db.execute(statement.encode())
    if stale := _value(db, _STALE):
        db.execute(f"drop routine {stale}".encode())
    # Not all routines, because an application may have some of its own there.
    ours = ", ".join(signature for (signature,) in db.execute(_WRITTEN))
    db.execute(f"grant execute on routine {ours} to public".encode())
    db.execute(
        "grant usage on schema rdq to public; grant select on rdq.spread to public;"
        "revoke execute on function rdq._set_up_citus() from public;"
        "select rdq._set_up_citus(); set local citus.enable_ddl_propagation = on"
    )
    db.execute(schema_files.text("cluster/coordinator/route.sql").encode())


def _front_version(db: Connection) -> str | None:
    is_front = _value(db, "select to_regclass('rdq.spread')")
    return str(_value(db, "select rdq.version()")) if is_front else None


def _value(db: Connection, query: str) -> Any:
    return db.execute(query.encode()).fetchall()[0][0]
