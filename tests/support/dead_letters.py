"""Dead letters on demand, and what happens to them when they are redriven."""

from uuid import UUID

from psycopg.types.json import Jsonb

from tests.conftest import Connection

BAD_GATEWAY = {"type": "http.502", "message": "Bad Gateway", "class": "AMBIGUOUS"}


class Dead:
    """Makes dead letters, in the queue payments if nothing else is said."""

    def __init__(self, db: Connection) -> None:
        self._db = db
        db.execute("select rdq.create_queue('payments'), rdq.create_queue('mails')")

    def letters(
        self,
        count: int = 1,
        *,
        queue: str = "payments",
        error_type: str = "TimeoutError",
        message: str = "no answer",
        error_class: str = "PERMANENT",
        payload: str | bytes = '{"order": 42}',
    ) -> list[UUID]:
        """Let some tasks die at once."""
        error = {"type": error_type, "message": message, "class": error_class, "stack": "a:1\nb:2"}
        rows = self._db.execute(
            """
            select rdq.submit(queue => %s, handler => 'charge', payload => %s, error => %s)
            from generate_series(1, %s)
            """,
            [queue, payload, Jsonb(error), count],
        )
        return [task_id for (task_id,) in rows]

    def outage(self, count: int, *, queue: str = "payments", lane: str | None = None) -> str:
        """Let tasks die of a 502 in a queue that recovers; return their fingerprint."""
        settings = Jsonb({"recover": {"every": "1 hour"}, "max_attempts": 1})
        self._db.execute("select rdq.create_queue(%s, %s)", [queue, settings])
        [(task_id,), *_] = self._db.execute(
            "select rdq.submit(%s, 'charge', 'x', lane => %s) from generate_series(1, %s)",
            [queue, lane, count],
        )
        while self.work(succeed=False, queue=queue, failure=BAD_GATEWAY):
            pass
        self.tick()
        [(found,)] = self._db.execute(
            "select fingerprint from rdq.dead where task_id = %s", [task_id]
        )
        return str(found)

    def end_rests(self) -> None:
        """Let every recovery send its next probe."""
        self._db.execute("""
            update rdq.incident_record set probe_at = now() where state is not null;
            update rdq.probe_stream set probe_at = now(), paused_until = now();
            update rdq.recovery_task set due_at = now() where due_at > now()""")
        self.tick()

    def probe(self, *, succeed: bool) -> None:
        """Run the next probe of the one recovery, and let a tick see its outcome."""
        self.end_rests()
        assert self.work(succeed=succeed, failure=BAD_GATEWAY) == 1
        self.tick()

    def work(
        self,
        *,
        succeed: bool,
        queue: str = "payments",
        at_most: int = 10000,
        failure: object = None,
    ) -> int:
        """Claim what is due, and report it; return how many tasks that were."""
        failure = failure or {"type": "E", "message": "m", "class": "PERMANENT"}
        failure = None if succeed else Jsonb(failure)
        rows = self._db.execute(
            "select task_id, claim_token from rdq.claim(array[%s], 'test', %s)", [queue, at_most]
        ).fetchall()
        if rows:
            ids, tokens = map(list, zip(*rows, strict=True))
            self._db.execute(
                "select rdq.report(%s::uuid[], %s::uuid[], %s::jsonb[])",
                [ids, tokens, [failure] * len(rows)],
            )
        return len(rows)

    def tick(self) -> None:
        """Do a step of what runners do."""
        self._db.execute("select rdq.tick()")

    def count(self, queue: str = "payments") -> int:
        """Return how many dead letters there are."""
        [(count,)] = self._db.execute(
            "select count(*) from rdq.dead_letters where queue = %s", [queue]
        )
        return int(count)
