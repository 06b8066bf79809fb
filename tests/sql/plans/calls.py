"""The calls that producers and workers make all day, each with the number of pages it touches."""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple
from uuid import UUID, uuid4

import psycopg
from psycopg.types.json import Jsonb

from tests.support import pages

ENDINGS = (None, {"class": "TRANSIENT"}, None, {"class": "PERMANENT"}, None)
PAGES_FOR_ANY_CALL = 100
"""The queue, and entries of indexes that nobody has cleaned up yet."""
PAGES_FOR_A_ROW = 40
"""Ten descents, of at most four pages each: a row moves in ten indexes and tables at most."""
PAGES_FOR_AN_EXPIRY = 48
"""Two more, to see whether the task has become a suspect."""
PAGES_FOR_A_TICK = 200
"""It has nine parts, and each looks into its own indexes even if it finds nothing to do."""


class Cost(NamedTuple):
    """A call, the rows that it returned or the outcomes that it read, and the pages it touched."""

    call: str
    rows: int
    pages: int

    @property
    def bound(self) -> int:
        """How many pages it may touch, however full the tables are."""
        if self.call == "tick":
            return PAGES_FOR_A_TICK + PAGES_FOR_A_ROW * self.rows
        each = PAGES_FOR_AN_EXPIRY if self.call == "reclaim" else PAGES_FOR_A_ROW
        return PAGES_FOR_ANY_CALL + each * self.rows


class Caller:
    """One session, with the plans that it has cached."""

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self._connection = connection

    def day(self, batch: int) -> Iterator[Cost]:
        """Make every call once, on as many tasks as the batch has; of these many must be ready."""
        claim = "select * from rdq.claim('{q}', 'measured', %s)"
        yield self._measure("claim", claim, batch)
        held = self._held()
        yield self._measure("heartbeat", "select * from rdq.heartbeat(%s, %s)", *held)
        each = "from unnest(%s::uuid[], %s::uuid[]) held (id, token)"
        yield self._measure("save", f"select rdq.save_checkpoint(id, token, '1') {each}", *held)
        yield self._measure("load", f"select rdq.load_checkpoint(id, token) {each}", *held)
        yield self._measure("checkpoint", f"select rdq.checkpoint(id) {each}", *held)
        failures = [e and Jsonb(e) for e in (ENDINGS * batch)[:batch]]
        report = "select * from rdq.report(%s, %s, %s::jsonb[])"
        yield self._measure("report", report, *held, failures)
        yield self._measure("late report", report, *held, failures)

        yield self._measure("second claim", claim, batch)
        yield self._measure("release", "select * from rdq.release(%s, %s)", *self._held())
        # These tasks have deadlines. It takes none of them, but has read them all.
        yield self.claim_ahead(batch)._replace(rows=batch)
        yield self._measure("third claim", claim, batch)
        snooze = "select * from rdq.snooze_many(%s, %s, array_fill(interval '0', array[%s]))"
        held = self._held()
        yield self._measure("snooze", snooze, *held, len(held[0]))
        yield self._measure("fourth claim", claim, batch)
        ids, _ = self._held()
        self._connection.execute(
            "update rdq.lease set expires_at = clock_timestamp() where task_id = any (%s)", [ids]
        )
        yield self._measure("reclaim", "select * from rdq.reclaim(%s)", batch)

        noted = self._connection.execute("select unnest(task_ids) from rdq.outcome").rowcount
        yield self._measure("tick", "select * from rdq.tick()")._replace(rows=noted)
        yield self._measure("tick", "select * from rdq.tick()")._replace(rows=0)
        yield self._measure("next_due_at", "select rdq.next_due_at('{q}')")
        yield self._measure("dlq_list", """select * from rdq.dlq_list('{"queue": "q"}')""")

        submit = "select rdq.submit('q', 'h', 'payload'::text, dedupe_key => %s)"
        key = str(uuid4())
        yield self._measure("submit", submit, None)
        yield self._measure("submit with a key", submit, key)
        yield self._measure("submit that joins", submit, key)
        items = Jsonb([{"handler": "h", "payload": "payload"}] * batch)
        yield self._measure("submit_many", "select * from rdq.submit_many('q', %s)", items)

    def claim_ahead(self, batch: int) -> Cost:
        query = "select * from rdq.claim_ahead('{q}', 'measured', %s)"
        return self._measure("claim_ahead", query, batch)

    def _measure(self, call: str, query: str, *parameters: object) -> Cost:
        cursor = psycopg.ClientCursor(self._connection)
        with pages.counted(self._connection) as touched:
            rows = cursor.execute(query.encode(), parameters).fetchall()
        return Cost(call, len(rows), touched.pages)

    def _held(self) -> tuple[Sequence[UUID], Sequence[UUID]]:
        rows = self._connection.execute(
            "select task_id, claim_token from rdq.lease where runner = 'measured'"
        ).fetchall()
        return [row[0] for row in rows], [row[1] for row in rows]
