"""What people do to dead letters and to the settings of recovery, at any moment and without a plan.

Such a world loses tasks on purpose, so only final.py judges it.
"""

from dataclasses import dataclass
from random import Random
from typing import Final, LiteralString
from uuid import UUID

from psycopg import DatabaseError

from bench.contender import Connection

_REDRIVE_AND_REVERT: Final = """
    select rdq.revert_run(run_id) from rdq.start_run('redrive', task_ids => array[%(id)s::uuid])"""
_STATEMENTS: Final[dict[str, LiteralString]] = {
    "cancel": "select rdq.cancel(%(id)s)",
    "archive": "select rdq.archive(%(id)s)",
    "archive and restore": "select rdq.archive(%(id)s), rdq.restore(%(id)s)",
    "purge": "select rdq.purge(%(id)s)",
    "skip": "select rdq.skip(%(id)s)",
    "redrive": "select rdq.redrive(%(id)s::uuid)",
    "redrive and revert": _REDRIVE_AND_REVERT,
    "withdraw": "select rdq.withdraw('q', dedupe_key) from rdq.tasks where task_id = %(id)s",
    "stop": "select rdq.stop_recovery('q', fingerprint) from rdq.dead where task_id = %(id)s",
    "resume": "select rdq.resume_recovery('q', fingerprint) from rdq.dead where task_id = %(id)s",
    "shorten": """select rdq.alter_queue('q', '{"recover": {"within": "20 minutes"}}')""",
    "lengthen": """select rdq.alter_queue('q', '{"recover": {"within": "5 hours"}}')""",
    "turn off": """select rdq.alter_queue('q', '{"recover": false}')""",
}
VERBS: Final = tuple(_STATEMENTS)
_LETTERS: Final = """
    select task_id, redrive_count from rdq.tasks where queue = 'q' and status = 'DEAD' order by 1"""


@dataclass(frozen=True)
class Act:
    """A person does one of `VERBS`, to a dead letter that the second picks."""

    second: float
    verb: str

    def do(self, db: Connection) -> tuple[UUID, int] | None:
        """Try it. Return the letter and its life, unless there is none or rdq refuses."""
        if not (letters := db.execute(_LETTERS).fetchall()):
            return None
        task_id, life = Random(self.second).choice(letters)
        try:
            db.execute(_STATEMENTS[self.verb], {"id": task_id})
        except DatabaseError as error:
            if (error.sqlstate or "").startswith("RD"):
                return None
            raise
        return task_id, life
