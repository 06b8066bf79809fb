"""What rdq promises about a task, in plain Python: no tables, no locks, one task at a time.

Where the database's clock or its dice decide, the model knows a window: the earliest and the latest
moment that would be right. What the database then shows is checked against it and taken over.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from math import ceil
from uuid import UUID

DAY = timedelta(days=1)
BATCH_WAIT = timedelta(hours=1)
"""So long retention lets what has succeeded gather, where it is kept for a day."""
LIVE = ("PENDING", "IN_FLIGHT")
UNLIMITED = 10**6
BURST = 2


@dataclass(frozen=True)
class Window:
    """A moment between two others, both included."""

    low: datetime
    high: datetime

    def __add__(self, delay: timedelta) -> "Window":
        return Window(self.low + delay, self.high + delay)

    def widened(self, shortest: timedelta, longest: timedelta) -> "Window":
        return Window(self.low + shortest, self.high + longest)

    def or_later(self, other: "Window | None") -> "Window":
        """Return the later one of the two moments."""
        return Window(max(self.low, other.low), max(self.high, other.high)) if other else self

    def found(self, moment: datetime | None) -> "Window":
        """Narrow it to what the database shows."""
        assert moment is not None
        assert self.low <= moment <= self.high, f"{moment} is not from {self.low} to {self.high}"
        return Window(moment, moment)


@dataclass(frozen=True)
class Settings:
    """The settings of a queue that decide about its tasks."""

    max_attempts: int = 4
    ambiguous_attempts: int = 2
    vanish_limit: int = 2
    max_releases: int = 1
    lease: timedelta = timedelta(minutes=1)
    rungs: tuple[timedelta, ...] = (
        timedelta(minutes=1),
        timedelta(minutes=2),
        timedelta(minutes=4),
    )
    """The ladder: the last rung repeats."""
    jitter: float = 0
    give_up_after: timedelta | None = None
    keep_succeeded: timedelta | None = DAY
    keep_dead: timedelta | None = None
    paused: bool = False
    max_running: int | None = None
    lane_max_running: int | None = None
    lane_quantum: int = 1
    lane_order: str = "free"
    lane_on_dead: str = "block"

    @property
    def strict(self) -> bool:
        return self.lane_order == "strict"

    @property
    def waits_for_dead(self) -> bool:
        return self.strict and self.lane_on_dead != "skip"

    def delay(self, rung: int) -> tuple[timedelta, timedelta]:
        """Return the shortest and the longest delay of a rung, counted from 1."""
        middle = self.rungs[min(rung, len(self.rungs)) - 1]
        return middle * (1 - self.jitter), middle * (1 + self.jitter)


@dataclass(frozen=True)
class Attempt:
    """A row of the history; `token` where somebody other than the holder ended the claim."""

    life: int
    outcome: str
    error_class: str | None = None
    submitted: bool = False
    snoozed: bool = False
    restarts: bool = False
    """Whether its progress has restarted the counts."""
    token: UUID | None = None
    late: str | None = None


@dataclass
class Lane:
    """What was set for one lane, and how much of its rate it has used."""

    max_running: int | None = None
    paused_until: Window | None = None
    period: timedelta | None = None
    """The time in which its rate earns one start."""
    refilled: Window | None = None
    """When it has a whole burst again."""

    def paused(self, now: Window) -> bool:
        return self.paused_until is not None and self.paused_until.low > now.high

    def tokens(self, now: Window) -> int:
        if not self.period:
            return UNLIMITED
        return BURST - ceil((now.or_later(self.refilled).high - now.high) / self.period)

    def spend(self, now: Window) -> None:
        if self.period:
            self.refilled = now.or_later(self.refilled) + self.period


@dataclass
class Place:
    """The place of a cancelled attempt, whose handler may still run."""

    queue: str
    lane: str | None
    expires: Window
    task_id: UUID


@dataclass
class Task:
    """A task, where it is, and its history."""

    id: UUID
    queue: str
    key: str | None = None
    max_attempts: int | None = None
    give_up: Window | None = None
    span: timedelta | None = None
    """From the first start to the deadline: a redrive extends the deadline by so much."""
    first_start: Window | None = None
    """No redrive starts it earlier, and none by filter once its span has passed since."""
    lane: str | None = None
    handler: str = "h"
    passed: bool = False
    """Whether it is a dead letter that its lane will never wait for again."""
    withdrawn_in: int | None = None
    """The life in which it was withdrawn. No submit joins it then, and it is not retried."""
    status: str = "PENDING"
    life: int = 0
    checkpoint: object = None
    began_with: object = None
    """The checkpoint at its latest claim."""
    attempts: list[Attempt] = field(default_factory=list)
    due: Window | None = None
    token: UUID | None = None
    expires: Window | None = None
    ended: Window | None = None
    dead_reason: str | None = None
    perhaps_too_late: Window | None = None
    """When it was decided whether the next attempt is past the deadline: only the dice know."""

    @property
    def live(self) -> bool:
        return self.status in LIVE

    @property
    def withdrawn(self) -> bool:
        return self.withdrawn_in == self.life

    def runs_once(self, settings: Settings) -> bool:
        return 1 in (settings.ambiguous_attempts, self.max_attempts)

    def doubt(self, settings: Settings) -> str | None:
        """Return why only a person may start it again, and must look at it if it is withdrawn."""
        reasons = [
            attempt.error_class or "VANISHED"
            for attempt in self.of_this_life()
            if attempt.error_class == "AMBIGUOUS" or attempt.outcome == "LEASE_EXPIRED"
        ]
        return reasons[-1] if reasons and self.runs_once(settings) else None

    @property
    def without_span(self) -> bool:
        """Whether it was submitted after its own deadline."""
        return self.span is not None and self.span <= timedelta()

    @property
    def own_deadline(self) -> Window | None:
        """The deadline of its submit, unless that had passed already."""
        if self.first_start and self.span and not self.without_span:
            return self.first_start + self.span
        return None

    def has_expired(self, now: Window) -> bool:
        return self.own_deadline is not None and self.own_deadline.high <= now.low

    def of_this_life(self) -> Iterator[Attempt]:
        return (attempt for attempt in self.attempts if attempt.life == self.life)

    def counted(self) -> list[Attempt]:
        """Return the attempts since its last progress."""
        life = list(self.of_this_life())
        restart = max((place for place, a in enumerate(life) if a.restarts), default=0)
        return life[restart:]

    def runs(self) -> int:
        return sum(a.outcome != "RELEASED" and not a.submitted for a in self.counted())

    def rungs(self) -> int:
        """A submitted or ambiguous failure keeps its step of the backoff."""
        counted = self.counted()
        earlier = list(self.of_this_life())[: -len(counted)]
        kept = sum(a.submitted or a.error_class == "AMBIGUOUS" for a in earlier)
        return kept + sum(a.outcome != "RELEASED" for a in counted)

    def ambiguous(self) -> int:
        """Every limit here is below the default, so this count never restarts."""
        return sum(a.error_class == "AMBIGUOUS" and not a.submitted for a in self.of_this_life())

    def vanished(self) -> int:
        """Count the attempts that vanished in a row."""
        count = 0
        for attempt in reversed(self.counted()):
            if attempt.outcome != "LEASE_EXPIRED":
                break
            count += 1
        return count

    def surplus(self, settings: Settings) -> int:
        """Count the releases that were not given back."""
        releases = sum(a.outcome == "RELEASED" and not a.snoozed for a in self.counted())
        return max(releases - settings.max_releases, 0)

    def spent(self, settings: Settings) -> int:
        return self.runs() + self.surplus(settings)

    def budget(self, settings: Settings) -> int:
        return self.max_attempts or settings.max_attempts

    def runnable(self, settings: Settings, now: Window) -> bool:
        """Whether a claim runs it, and does not bury it."""
        in_time = self.give_up is None or self.give_up.low > now.high
        return in_time and self.spent(settings) < self.budget(settings) and not self.doubt(settings)

    def starts_after(self, start: Window) -> bool:
        """Whether it still waits for a first start that is later than this."""
        if self.status != "PENDING" or self.first_start is None or self.due is None:
            return False
        return min(self.first_start.low, self.due.low) > start.high

    def takes_work(self, settings: Settings, now: Window) -> bool:
        """Whether it is live, and runs or can still run."""
        if self.expires:
            return self.give_up is None or self.expires.or_later(self.give_up).low > now.high
        return self.live and self.runnable(settings, self.due.or_later(now) if self.due else now)

    def wait(self, due: Window) -> None:
        self._let_go()
        self.status, self.due = "PENDING", due

    def hold(self, token: UUID, expires: Window) -> None:
        self._let_go()
        self.status, self.token, self.expires = "IN_FLIGHT", token, expires
        self.began_with = self.checkpoint

    def record(self, attempt: Attempt, settings: Settings) -> None:
        """No example is long enough for the bound on progress; tests/sql/patience has that."""
        has_progress = self.token is not None and self.checkpoint not in (None, self.began_with)
        counts = attempt.outcome != "SUCCEEDED" and settings.ambiguous_attempts > 1
        self.attempts.append(replace(attempt, restarts=has_progress and counts))

    def bury(self, reason: str, now: Window) -> None:
        self._let_go()
        self.status, self.dead_reason, self.ended = "DEAD", reason, now

    def succeed(self, now: Window) -> None:
        self._let_go()
        self.status, self.ended = "SUCCEEDED", now

    def conclude(
        self, attempt: Attempt, settings: Settings, now: Window, not_before: Window | None = None
    ) -> None:
        """End an attempt: record it, and decide where the task goes."""
        self.record(attempt, settings)
        if attempt.outcome == "SUCCEEDED":
            self.succeed(now)
            return
        rung = {"RELEASED": self.surplus(settings), "LEASE_EXPIRED": self.vanished()}.get(
            attempt.outcome, self.rungs()
        )
        due = now.widened(*settings.delay(rung)) if rung and not attempt.snoozed else now
        due = due.or_later(not_before)
        if reason := self._used_up(attempt, settings):
            self.bury(reason, now)
        elif self.give_up and due.low > self.give_up.high:
            self.bury("DEADLINE", now)
        else:
            self.wait(due)
            if self.give_up and due.high > self.give_up.low:
                self.perhaps_too_late = now

    def note_late(self, token: UUID, outcome: str) -> None:
        """Note on the attempt of a lost claim what its holder reported; the first report stays."""
        self.attempts = [
            replace(a, late=outcome) if a.token == token and a.late is None else a
            for a in self.attempts
        ]

    def _used_up(self, attempt: Attempt, settings: Settings) -> str | None:
        if attempt.snoozed:
            return None  # no example is long enough for the limit on snoozes
        budget = self.budget(settings)
        if attempt.error_class == "PERMANENT":
            return "PERMANENT"
        most = min(settings.vanish_limit, budget)
        if attempt.outcome == "LEASE_EXPIRED" and self.vanished() >= most:
            return "VANISHED"
        if attempt.submitted:
            return self.doubt(settings) or ("EXHAUSTED" if self.max_attempts == 1 else None)
        if attempt.error_class == "AMBIGUOUS" and self.ambiguous() >= settings.ambiguous_attempts:
            return "AMBIGUOUS"
        if self.spent(settings) >= budget:
            return "UNROUTABLE" if attempt.outcome == "RELEASED" else "EXHAUSTED"
        has_vanished = attempt.outcome == "LEASE_EXPIRED"
        return "VANISHED" if has_vanished and self.runs_once(settings) else None

    def _let_go(self) -> None:
        self.due = self.token = self.expires = self.ended = self.dead_reason = None
        self.perhaps_too_late = None
        self.passed = False


class Model:
    """All queues and tasks."""

    def __init__(self, queues: dict[str, Settings]) -> None:
        self.queues = queues
        # In the order in which they were submitted.
        self.tasks: dict[UUID, Task] = {}
        self.lanes: defaultdict[tuple[str, str | None], Lane] = defaultdict(Lane)
        # What bulk redrives have yet to send: tasks, and the life in which each died.
        self.redrives: list[dict[UUID, int]] = []
        # By claim token; only those that have not expired.
        self.places: dict[UUID, Place] = {}

    def settings(self, task: Task) -> Settings:
        return self.queues[task.queue]

    def holders(
        self, queue: str, work: Task, now: Window, handler: str | None = None
    ) -> list[Task]:
        """Return the tasks to which a submit or a redrive may leave this work."""
        same, start = (queue, work.key, handler or work.handler), now.or_later(work.first_start)
        keyed = (t for t in self.tasks.values() if t.key and (t.queue, t.key, t.handler) == same)
        wanted = (task for task in keyed if not task.withdrawn and not task.starts_after(start))
        return [task for task in wanted if task.takes_work(self.queues[queue], now)]

    def is_awaited(self, letter: Task, target: str) -> bool:
        return target == letter.queue and self.blocks(letter)

    def is_duplicate(
        self, letter: Task, target: str, now: Window, handler: str | None = None
    ) -> bool:
        """Whether a dead letter stays dead because a holder of its key does its work."""
        return bool(self.holders(target, letter, now, handler)) and not self.is_awaited(
            letter, target
        )

    def key_is_in_use(self, task: Task) -> bool:
        """Whether the handler of another task with its dedupe key may be running."""
        stopping = (
            self.tasks.get(p.task_id) for p in self.places.values() if p.queue == task.queue
        )
        running = [*self.with_status("IN_FLIGHT", [task.queue]), *filter(None, stopping)]
        return any(task.key and t.key == task.key and t is not task for t in running)

    def cancel(self, task: Task, now: Window) -> None:
        if task.token and task.expires:
            task.record(Attempt(task.life, "RELEASED", token=task.token), self.settings(task))
            if task.expires.low > now.high:
                self.places[task.token] = Place(task.queue, task.lane, task.expires, task.id)
        if task.withdrawn:
            self.take_back([task], now)
        else:
            task.bury("CANCELLED", now)

    def conclude(
        self, task: Task, attempt: Attempt, now: Window, not_before: Window | None = None
    ) -> None:
        """End an attempt that has not succeeded."""
        if task.withdrawn:
            task.record(attempt, self.settings(task))
            self.take_back([task], now)
        else:
            task.conclude(attempt, self.settings(task), now, not_before)

    def withdraw(self, queue: str, key: str, now: Window) -> tuple[int, int]:
        """Return how many tasks are taken, and how many may be running."""
        keyed = [t for t in self.tasks.values() if (t.queue, t.key) == (queue, key)]
        stopping = {place.task_id for place in self.places.values() if place.queue == queue}
        # A handler runs on in this queue, even if a redrive has moved its task.
        running = {t.id for t in self.tasks.values() if t.key == key and t.id in stopping}
        running |= {t.id for t in keyed if t.status == "IN_FLIGHT"}
        taken = [t for t in keyed if t.status == "PENDING" or self.blocks(t)]
        letters = [t for t in keyed if t not in taken and t.dead_reason not in (None, "CANCELLED")]
        for task in keyed:
            if task.live or task in taken + letters:
                task.withdrawn_in = task.life
        for task in letters:
            self.bury_withdrawn(task, now)
        self.take_back(taken, now)
        return len(taken), len(running)

    def bury_withdrawn(self, task: Task, now: Window) -> None:
        doubt = task.doubt(self.settings(task))
        reason = (task.dead_reason or doubt) if doubt else "CANCELLED"
        if task.live or reason == "CANCELLED":
            task.bury(reason, now)
        task.passed = True

    def take_back(self, taken: list[Task], now: Window) -> None:
        """Delete or cancel withdrawn tasks, and let what is parked behind them wait again."""
        ahead = [t for t in taken if t.lane and t.dead_reason != "BEHIND"]
        order = list(self.tasks)
        for task in taken:
            self.bury_withdrawn(task, now)
            if not task.attempts and task.life == 0:
                del self.tasks[task.id]
        for task in ahead:
            for parked in filter(self.blocks, self.in_lane(task.queue, task.lane)):
                if parked.dead_reason != "BEHIND" or order.index(parked.id) < order.index(task.id):
                    break
                parked.wait(now)

    def stopping(self, queue: str, lane: str | None) -> int:
        return sum((place.queue, place.lane) == (queue, lane) for place in self.places.values())

    def ready(self, queue: str, now: Window) -> list[Task]:
        """Return the tasks of a queue that are due, in the order in which they became so."""
        due = ((t.due.low, t) for t in self.with_status("PENDING", [queue]) if t.due)
        return [t for due_at, t in sorted(due, key=lambda d: d[0]) if due_at <= now.high]

    def in_lane(self, queue: str, lane: str | None) -> list[Task]:
        return [t for t in self.tasks.values() if (t.queue, t.lane) == (queue, lane)]

    def blocks(self, task: Task) -> bool:
        """Whether it is a dead letter that the later tasks of its lane wait for."""
        waits = task.lane is not None and self.settings(task).waits_for_dead
        return waits and task.status == "DEAD" and not task.passed

    def out_of_order(self, task: Task, target: str) -> bool:
        """Whether a redrive to this queue would break the order of a lane."""
        awaited = self.is_awaited(task, target)
        return task.lane is not None and self.queues[target].strict and not awaited

    def head(self, task: Task) -> Task:
        """Return the task whose turn it is in the strict lane of a live task."""
        line = [t for t in self.in_lane(task.queue, task.lane) if t.live or self.blocks(t)]
        return next((t for t in line if t.status == "IN_FLIGHT"), line[0])

    def in_turn(self, task: Task) -> bool:
        if task.lane is None or not self.settings(task).strict:
            return True
        return self.head(task) is task and not self.stopping(task.queue, task.lane)

    def parked_behind(self, sent: list[Task]) -> dict[UUID, int]:
        """Return the parked letters in the lanes of redriven tasks, with their lives."""
        letters = (t for s in sent for t in self.in_lane(s.queue, s.lane) if self.blocks(t))
        return {t.id: t.life for t in letters if t.dead_reason == "BEHIND"}

    def may_be_sent(self, letter: Task) -> bool:
        """Whether a run has selected a letter, or may have taken it along as a parked one."""
        is_parked = letter.dead_reason == "BEHIND" and self.blocks(letter)
        return any(is_parked or rest.get(letter.id) == letter.life for rest in self.redrives)

    def to_be_parked(self, task: Task, now: Window) -> bool:
        parks = self.settings(task).lane_on_dead == "park"
        paused = self.lanes[task.queue, task.lane].paused(now)
        return parks and not paused and self.head(task).status == "DEAD"

    def room_in_queue(self, queue: str) -> int:
        """Count the tasks that the pause and the limit of a queue let start."""
        settings = self.queues[queue]
        running = len(self.with_status("IN_FLIGHT", [queue]))
        running += sum(place.queue == queue for place in self.places.values())
        return 0 if settings.paused else max((settings.max_running or UNLIMITED) - running, 0)

    def room_in_lane(self, queue: str, name: str | None, now: Window) -> int:
        """Count the tasks that the pause, the limit and the rate of a lane let start."""
        if name is None:
            return UNLIMITED
        lane = self.lanes[queue, name]
        limit = lane.max_running or self.queues[queue].lane_max_running or UNLIMITED
        running = sum(t.status == "IN_FLIGHT" for t in self.in_lane(queue, name))
        running += self.stopping(queue, name)
        return 0 if lane.paused(now) else max(min(limit - running, lane.tokens(now)), 0)

    def held(self, task_id: UUID, token: UUID) -> Task | None:
        """Return a task if this claim of it is the one that holds it."""
        task = self.tasks.get(task_id)
        return task if task and task.status == "IN_FLIGHT" and task.token == token else None

    def with_status(self, status: str, queues: Iterable[str]) -> list[Task]:
        return [t for t in self.tasks.values() if t.status == status and t.queue in queues]

    def moments(self) -> Iterator[datetime]:
        """Name the times at which something changes by itself."""
        for task in self.tasks.values():
            settings = self.settings(task)
            for window in (
                task.due,
                task.give_up,
                task.expires,
                task.first_start,
                task.own_deadline,
            ):
                if window:
                    yield window.high
            for keep in (settings.keep_succeeded, settings.keep_dead):
                if task.ended and keep is not None:
                    yield task.ended.high + keep
                    yield task.ended.high + keep + BATCH_WAIT
        yield from (place.expires.high for place in self.places.values())
        for lane in self.lanes.values():
            if lane.paused_until:
                yield lane.paused_until.high
            if lane.refilled and lane.period:
                yield from (lane.refilled.high - n * lane.period for n in range(BURST))

    def expire_places(self, now: datetime) -> None:
        self.places = {token: p for token, p in self.places.items() if p.expires.high > now}
