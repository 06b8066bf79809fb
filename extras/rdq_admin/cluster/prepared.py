"""Submits that a crash has left committed on the coordinator, and only prepared on their node."""

from typing import Any, Final

import psycopg

Connection = psycopg.Connection[Any]

ADVICE: Final = (
    "Citus finishes it within citus.recover_2pc_interval, or when a superuser runs"
    " select recover_prepared_transactions() on the coordinator"
)

# A prepared transaction keeps its locks, and has no process.
_PREPARED: Final = """
select from pg_locks
where pid is null and relation = 'rdq.task'::regclass
  and database = (select oid from pg_database where datname = current_database())"""


def recover(front: Connection) -> None:
    """Have Citus finish them now, if this role may. Otherwise it does so by itself, later."""
    # A grant would not do: only a superuser may finish the transactions of other roles.
    if front.info.parameter_status("is_superuser") == "on":
        front.execute("select recover_prepared_transactions()")


def exist(node: Connection) -> bool:
    """Whether a node has any. Lock ``rdq.spread`` first, or a submit under way counts too."""
    return bool(node.execute(_PREPARED).rowcount)
