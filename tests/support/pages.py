"""How many pages of rdq's own tables and indexes a session touches.

The pages of the catalogue are not among them. When DDL in any database of the server has overrun
its caches, a session reads the catalogue again, up to two thousand pages, in whichever call is
next.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import psycopg

ONE_SESSION = ("--pool-size", "1")
"""For a server whose pages are counted. Each session reads pages to make its plans, and how many
sessions a larger pool opens is a matter of timing."""

# The tables, the tables of their long values, and the indexes of both.
_OF_THIS_SESSION = """
with heap as (
  select unnest(array[oid, reltoastrelid]) as oid
  from pg_class where relnamespace = 'rdq'::regnamespace and relkind = 'r'
)
select sum(pg_stat_get_xact_blocks_fetched(oid))::bigint
from (select oid from heap union all select indexrelid from pg_index join heap on oid = indrelid) r
"""
_OF_ALL_SESSIONS = """
select sum(
  coalesce(heap_blks_hit + heap_blks_read, 0) + coalesce(idx_blks_hit + idx_blks_read, 0)
  + coalesce(toast_blks_hit + toast_blks_read, 0) + coalesce(tidx_blks_hit + tidx_blks_read, 0)
)::bigint,
  array_agg(c.relname) filter (where ('autovacuum_enabled=off' = any (c.reloptions)) is not true)
from pg_statio_user_tables s
join pg_class c on c.oid = s.relid
where schemaname = 'rdq'
"""


@dataclass
class Count:
    """Has its pages when the block has ended."""

    pages: int = 0


@contextmanager
def counted(connection: psycopg.Connection[Any]) -> Iterator[Count]:
    """Count what this session touches in a block, whatever other sessions and vacuums do.

    The block is one transaction, because between two a session may report and reset its counts.
    """
    count = Count()
    with connection.transaction():
        # The plans stay the same, but the session does the work of their parallel workers itself.
        connection.execute("set local max_parallel_workers = 0")
        [(before,)] = connection.execute(_OF_THIS_SESSION).fetchall()
        yield count
        [(after,)] = connection.execute(_OF_THIS_SESSION).fetchall()
    count.pages = after - before


def of_all_sessions(connection: psycopg.Connection[Any]) -> int:
    """Count what the database's sessions have reported so far: for the pool of a server."""
    connection.execute("select pg_stat_force_next_flush()")
    [(pages, vacuumed)] = connection.execute(_OF_ALL_SESSIONS).fetchall()
    assert not vacuumed, f"call stop_autovacuum first, or its pages count too: {vacuumed}"
    return int(pages)


def stop_autovacuum(connection: psycopg.Connection[Any]) -> None:
    """Keep it from rdq's tables, because it would change the plans, and read pages itself."""
    for [table] in connection.execute("select tablename from pg_tables where schemaname = 'rdq'"):
        connection.execute(f"alter table rdq.{table} set (autovacuum_enabled = off)".encode())
