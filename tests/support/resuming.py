"""Tasks that have saved a checkpoint, or have snoozed. Each needs a queue with nothing else due."""

from uuid import UUID

from tests.conftest import Connection

EXACT = '{"n": 0.10000000000000000001, "after": 12345678901234567890123}'
"""A checkpoint as jsonb writes it, with numbers that a float would round."""

_FAIL = "select rdq.fail(%s, %s, 'BadAddress', 'no mailbox', stack => 'mail.py', error_class => %s)"
# Hundreds of real snoozes would take seconds.
_REPEAT_SNOOZE = """
    insert into rdq.attempt (
      task_id, attempt_no, life, queue, outcome, error_type, message, detail, started_at,
      finished_at
    )
    select %s, n + 1, 0, %s, 'RELEASED', 'SNOOZED', 'step ' || n, jsonb_build_object('snoozes', n),
      now(), now()
    from generate_series(1, %s::integer - 1) n"""


def stuck(db: Connection, queue: str, checkpoint: str = EXACT) -> UUID:
    """Return a dead letter with a checkpoint."""
    db.execute("select rdq.submit(%s, 'newsletter', '{}'::json)", [queue])
    held = _claim(db, queue)
    db.execute("select rdq.save_checkpoint(%s, %s, %s)", [*held, checkpoint])
    db.execute(_FAIL, [*held, "PERMANENT"])
    return held[0]


def snoozed(db: Connection, queue: str, times: int) -> UUID:
    """Return a task of the lane a that has failed once, and has snoozed ever since."""
    db.execute("select rdq.submit(%s, 'export', '{}'::json, lane => 'a')", [queue])
    task_id, token = _claim(db, queue)
    db.execute(_FAIL, [task_id, token, "TRANSIENT"])
    db.execute("select rdq.retry_now(%s)", [task_id])
    db.execute(_REPEAT_SNOOZE, [task_id, queue, times])
    db.execute("select rdq.snooze(%s, %s, '1 hour', 'not ready')", _claim(db, queue))
    return task_id


def _claim(db: Connection, queue: str) -> tuple[UUID, UUID]:
    claim = "select task_id, claim_token from rdq.claim(array[%s], 'worker-1', 1, '1 hour')"
    [(task_id, token)] = db.execute(claim, [queue])
    return task_id, token
