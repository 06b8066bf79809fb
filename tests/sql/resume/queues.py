"""A queue as its users see it, through public functions and views. A task is known by a name."""

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any
from uuid import UUID

from psycopg.rows import namedtuple_row
from psycopg.types.json import Jsonb

from proof.outages.clock import Clock
from tests.conftest import Connection

NOW = timedelta()
MINUTE = timedelta(minutes=1)
HOUR = timedelta(hours=1)
PROBE_PAUSE = 6 * MINUTE
"""Longer than recovery's usual pause between two probes."""
SLOW_START = 10
"""How many tasks a redrive sends at first."""
SETTINGS = {"backoff_base": 0, "jitter": 0, "lease": "1 hour"}


class Queue:
    """The queue ``q``, whose retries are due at once."""

    def __init__(self, db: Connection) -> None:
        self._db = db
        self.ids: dict[str, UUID] = {}
        self.tokens: dict[str, UUID] = {}
        """The token of each task's latest claim."""
        self.call("create_queue", "q", SETTINGS)

    def rows(self, query: str, *parameters: object) -> list[Any]:
        adapted = [Jsonb(p) if isinstance(p, dict) else p for p in parameters]
        cursor = self._db.cursor(row_factory=namedtuple_row)
        return cursor.execute(query.encode(), adapted).fetchall()

    def call(self, function: str, *given: object, **named: object) -> list[Any]:
        places = ", ".join(["%s"] * len(given) + [f"{name} => %s" for name in named])
        return self.rows(f"select * from rdq.{function}({places})", *given, *named.values())

    def one(self, function: str, *given: object, **named: object) -> Any:
        """Return the only row of a call, or its value if it has one column."""
        [row] = self.call(function, *given, **named)
        return row[0] if len(row) == 1 else row

    def on(self, name: str, function: str, *given: object, **named: object) -> Any:
        """Call a function whose first argument is a task."""
        return self.one(function, self.ids[name], *given, **named)

    def alter(self, **settings: object) -> None:
        self.call("alter_queue", "q", settings)

    def submit(self, name: str, payload: dict[str, object] | None = None, **named: object) -> str:
        """Return the name of the task that does the work: this one, or one that it has joined."""
        task_id = self.one("submit", "q", "h", payload or {"name": name}, **named)
        if task_id not in self.ids.values():
            self.ids[name] = task_id
        return self._name(task_id)

    def _name(self, task_id: UUID) -> str:
        return next(name for name, known in self.ids.items() if known == task_id)

    # A worker

    def claim(self, max_tasks: int = 100, function: str = "claim") -> list[str]:
        claims = self.call(function, ["q"], "worker", max_tasks)
        tokens = {self._name(claim.task_id): claim.claim_token for claim in claims}
        self.tokens |= tokens
        return sorted(tokens)

    def start(self, name: str, payload: dict[str, object] | None = None, **named: object) -> None:
        """Submit a task, and claim it."""
        self.submit(name, payload, **named)
        assert self.claim() == [name]

    def save(self, name: str, checkpoint: object) -> None:
        self.on(name, "save_checkpoint", self.tokens[name], Jsonb(checkpoint))

    def load(self, name: str) -> Any:
        return self.on(name, "load_checkpoint", self.tokens[name])

    def snooze(self, name: str, delay: timedelta, reason: str | None = None) -> Any:
        return self.on(name, "snooze", self.tokens[name], delay, reason)

    def fail(self, name: str, error_class: str = "TRANSIENT") -> str:
        return str(self.on(name, "fail", self.tokens[name], "Down", error_class=error_class).status)

    def complete(self, name: str) -> None:
        assert self.on(name, "complete", self.tokens[name])

    def release(self, name: str) -> None:
        assert self.one("release", [self.ids[name]], [self.tokens[name]]) == self.ids[name]

    def tick(self) -> None:
        assert self.one("tick").problems is None

    # A person

    def redrive_all(self, **options: object) -> Any:
        """Return the id of the run."""
        return self.one("start_run", "redrive", {"queue": "q"}, options).run_id

    def task(self, name: str) -> Any:
        [task] = self.rows("select * from rdq.tasks where task_id = %s", self.ids[name])
        return task

    def state(self, name: str) -> str:
        """Return the task's status or, for a dead letter, its reason."""
        task = self.task(name)
        return str(task.dead_reason or task.status)

    def history(self, name: str) -> list[str]:
        """Return the outcome of each attempt, or its mark as a snooze."""
        return [
            "SNOOZED" if (a.outcome, a.error_type) == ("RELEASED", "SNOOZED") else a.outcome
            for a in self.call("history", self.ids[name])
        ]

    def checkpoint(self, name: str) -> Any:
        return next((row.checkpoint for row in self.call("checkpoint", self.ids[name])), None)

    def export_and_import(self, name: str) -> Any:
        """Replace a task by what its envelope has, and return that."""
        envelope = self.on(name, "envelope")
        assert self.one("erase_many", [self.ids[name]]).erased == 1
        assert self.one("import_tasks", Jsonb([envelope]), allow_pending=True).outcome == "new"
        return envelope

    def tables_with(self, text: str) -> list[str]:
        """Return the tables in which a dump would show a text."""
        tables = self.rows("select tablename from pg_tables where schemaname = 'rdq'")
        rows = " union all ".join(
            f"select '{t}' as name, t::text from rdq.{t} t" for (t,) in tables
        )
        return [name for name, row in self.rows(rows) if text in row or text.encode().hex() in row]


class SimulatedQueue(Queue):
    """A queue in which time passes only when a story waits."""

    def __init__(self, db: Connection, clock: Clock) -> None:
        super().__init__(db)
        self._clock = clock

    def now(self) -> datetime:
        now: datetime = self.rows("select now()")[0].now
        return now

    def wait(self, span: timedelta) -> None:
        """Let time pass, with a tick before and after."""
        self.tick()
        self._clock.skip_to(self._clock.now + span.total_seconds())
        self.tick()

    def work(self, handler: Callable[[str], object], pauses: int = 4) -> list[str]:
        """Run what is due while recovery has time for some probes. Return the names, in order."""
        ran = []
        for _ in range(pauses):
            self.wait(PROBE_PAUSE)
            while names := self.claim():
                for name in names:
                    handler(name)
                ran += names
                self.tick()
        return ran

    def lose(self, count: int, error_class: str = "TRANSIENT", **named: object) -> list[str]:
        """Submit tasks that die of their first attempt."""
        names = [self.submit(f"t{n:02}", None, max_attempts=1, **named) for n in range(count)]
        assert [self.fail(name, error_class) for name in self.claim()] == ["DEAD"] * count
        return names
