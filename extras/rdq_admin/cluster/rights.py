"""What PostgreSQL or Citus would refuse halfway through a drain, so that it is refused before."""

from typing import Any, Final

import psycopg

Connection = psycopg.Connection[Any]

# By name, because a cast to regclass needs a privilege on the schema.
_OTHER_OWNER: Final = """
select pg_get_userbyid(c.relowner)
from pg_class c join pg_namespace n on n.oid = c.relnamespace
where n.nspname = 'rdq' and c.relname = %s and not pg_has_role(c.relowner, 'usage')"""

_CLOSE: Final = """
select format(
  'select citus_set_node_property(%%L, %%s, ''shouldhaveshards'', false)', nodename, nodeport
)
from pg_dist_node
where nodename || ':' || nodeport = %s and shouldhaveshards"""

_LACKS_REFERENCE_TABLES: Final = """
select
from pg_dist_partition t join pg_dist_shard s using (logicalrelid), pg_dist_node n
where t.repmodel = 't' and t.partmethod = 'n' and n.isactive and n.noderole = 'primary'
  and (s.shardid, n.groupid) not in (select shardid, groupid from pg_dist_placement)"""


def owner_if_other(db: Connection, table: str) -> str | None:
    """Return the owner of a table of rdq, unless this session has its rights."""
    row = db.execute(_OTHER_OWNER, [table]).fetchone()
    return row[0] if row else None


def closing_statement(front: Connection, node: str) -> str | None:
    """Return the statement that keeps shards away from a node; None if they are kept away."""
    row = front.execute(_CLOSE, [node]).fetchone()
    return row[0] if row else None


def obstacles_to_moving_shards(front: Connection, node: str) -> list[str]:
    """Return what a superuser must do before this session can take a node's shards away."""
    problems = []
    statement = closing_statement(front, node)
    # A grant would not do: Citus repeats the change in the catalog of each worker, as the caller.
    if statement and front.info.parameter_status("is_superuser") != "on":
        problems.append(f"{node} still takes shards. As a superuser, run: {statement};")
    if front.execute(_LACKS_REFERENCE_TABLES).rowcount:
        problems.append(
            "Citus moves no shard while a node lacks the reference tables. As a superuser, run:"
            " select replicate_reference_tables('block_writes');"
        )
    return problems
