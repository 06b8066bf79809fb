"""Superseded calls that act without a run. They lock by themselves, so they keep their races."""

from tests.sql.races.sessions import Session


def cancel_where(session: Session, max_tasks: int) -> None:
    session.execute("select rdq.cancel_where('q', max_tasks => %s)", max_tasks)


def purge_where(session: Session, max_tasks: int = 10_000, dead_reason: str | None = None) -> int:
    """Purge dead letters of the queue, or those that died so; return how many."""
    query = "select purged from rdq.purge_where('q', dead_reason => %s, max_tasks => %s)"
    return int(session.value(query, dead_reason, max_tasks))


def redrive_lane(session: Session, lane: str) -> int:
    return int(session.value("select rdq.redrive_lane('q', %s)", lane))
