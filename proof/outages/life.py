"""Lives through a world: one session submits, claims, reports and ticks, and skips idle time.

Calls take no time, and every setting that a world does not name is the default. rdq's jitter and
the real milliseconds still vary a little, so two lives of one world are alike and not equal.
"""

import heapq
import json
import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any, Final
from uuid import UUID

from psycopg import DatabaseError
from psycopg.types.json import Jsonb

from bench.contender import Connection
from bench.outage.story import HOUR, MINUTE
from proof.outages.clock import Clock
from proof.outages.databases import Databases
from proof.outages.meddling import Act
from proof.outages.service import Call, Service
from proof.outages.world import DAY, Job, Pause, World

WITHIN: Final = 3 * DAY
"""The default of the setting."""
WATCHED: Final = 6 * HOUR
"""So long after the return, a person cancels bad tasks that would be tried hundreds of times."""
CONCURRENCY: Final = 8
TICK: Final = 5
LONGEST_IDLE: Final = 5 * MINUTE
ATTENTIVE: Final = 75 * MINUTE
"""So long after a success, a message or a changed error, no review is over `LONGEST_IDLE` late."""

_SUBMIT: Final = """
    select rdq.submit('q', %s, %s::text, lane => %s, dedupe_key => %s, error => %s::jsonb)"""
_CLAIM: Final = "select task_id, claim_token from rdq.claim('{q}', %s, %s, code_version => %s)"
_REPORT: Final = "select count(*) from rdq.report(%s::uuid[], %s::uuid[], %s::jsonb[])"
_LISTEN: Final = """
    select payload, rdq.complete(task_id, claim_token)
    from (select * from rdq.claim('{chat}', 'chat', 100) order by task_id) c"""
_LAST_ATTEMPTS: Final = """
    select distinct on (task_id) task_id, life, extra is not null
    from rdq.attempt where task_id = any (%s) order by task_id, attempt_no desc"""
_RECOVERIES: Final = """
    select r.handler, r.lane, r.summary, array_agg(d.task_id),
      string_agg(distinct concat(d.error_type, ': ', d.message), ' ')
    from rdq.recoveries() r
    join rdq.dead_letters d on d.fingerprint = r.fingerprint and d.lane is not distinct from r.lane
    group by r.fingerprint, r.handler, r.lane, r.summary"""
_DEATHS: Final = """
    select extract(epoch from (e ->> 'at')::timestamptz - statement_timestamp())::float8,
      (e ->> 'task_id')::uuid, (e -> 'redrive_count')::integer
    from rdq.task, cast(convert_from(payload, 'UTF8') as jsonb) e
    where queue = 'refunds'"""
_LETTERS: Final = """
    select task_id, redrive_count from rdq.tasks where queue = 'q' and status = 'DEAD'"""
_WAITING: Final = """
    select exists (select from rdq.recoveries() where tasks > 0)
      or exists (select from rdq.tasks where task_id = any (%s) and status = 'PENDING')
      or exists (
        select from rdq.dead d join rdq.due w using (lane_id)
        where d.blocks and d.reason <> 'CANCELLED' and w.seq > d.seq
      )"""
# A runner would tick 50,000 times in three days. So this looks at private tables, for the times at
# which a tick may do something.
_OUTLOOK: Final = """
    select
      extract(epoch from rdq.next_due_at('{q}') - clock_timestamp())::float8,
      extract(epoch from least(
        (select min(probe_at) from rdq.probe_stream),
        (select min(expires_at) from rdq.incident_record
          where retrying <> '{}' or announced_at is not null
            and destination in (select lane_id from rdq.dead where blocks)),
        (select min(since) + interval '3 days 1 second' from rdq.recovery_task),
        (select now() + interval '5 minutes' from rdq.incident_log where action = 'HELD' limit 1),
        (select now() from rdq.run where settled_at is null and state = 'RUNNING' limit 1),
        (select now() from rdq.incident_record
          where state in ('PROVEN', 'SENDING') or state = 'RESTING' and probe_at = '-infinity'
          limit 1)
      ) - clock_timestamp())::float8,
      extract(epoch from
        (select min(review_at) from rdq.incident_record) - clock_timestamp())::float8,
      extract(epoch from (
        select min(review_at) from rdq.incident_record
        where review_at > clock_timestamp() + interval '10 minutes'
      ) - clock_timestamp())::float8,
      exists (select from rdq.outcome)
        or exists (select from rdq.incident_record where state = 'PROBING'),
      exists (select from rdq.due where queue = 'chat')"""


@dataclass(frozen=True)
class Message:
    """An event in the chat, and the jobs whose tasks were dead when it came."""

    second: float
    event: Mapping[str, Any]
    dead: frozenset[Job]

    @property
    def handlers(self) -> set[str]:
        """The handlers that it speaks for."""
        return {self.event["handler"], *(self.event.get("handlers") or ())}

    def is_about(self, job: Job) -> bool:
        """Tell whether it speaks for a job: for its lane, or without lanes for its handler."""
        lanes = self.event["lanes"]
        return job.lane in lanes if lanes else job.handler in self.handlers


@dataclass(frozen=True)
class Recovery:
    """A row of `rdq.recoveries()` after a tick.

    :param letters: the dead letters of its cause and lane.
    :param cause: the error that these are filed under.
    """

    second: float
    handler: str
    lane: str | None
    summary: str
    letters: frozenset[Job]
    cause: str


@dataclass(frozen=True)
class Death:
    """An event of `on_dead`."""

    second: float
    job: Job
    life: int


@dataclass
class Life:
    """What has happened in a world.

    :param tasks: the job that made each task. Other jobs joined one, or their guard succeeded.
    :param changed_at: when the application last submitted each dedupe key.
    :param recovering: in a world without an outage, the seconds in which a recovery was listed.
    :param waiting: for each full hour, whether a task was recovering, retrying or behind a letter.
    :param letters: the jobs that were purged or are dead in the end, each with its last life.
    :param withdrawn: the dedupe keys that a person has withdrawn.
    """

    world: World
    calls: Mapping[Job, list[Call]]
    tasks: dict[UUID, Job] = field(default_factory=dict)
    changed_at: dict[str, float] = field(default_factory=dict)
    messages: list[Message] = field(default_factory=list)
    recovering: float = 0
    recoveries: list[Recovery] = field(default_factory=list)
    waiting: list[bool] = field(default_factory=list)
    deaths: list[Death] = field(default_factory=list)
    letters: list[tuple[Job, int]] = field(default_factory=list)
    withdrawn: set[str | None] = field(default_factory=set)

    def delivered_at(self, job: Job) -> float | None:
        """Return the second of a job's own success."""
        calls = self.calls[job]
        return calls[-1].second if calls and calls[-1].error is None else None


@dataclass(frozen=True)
class _Outlook:
    due_in: float | None
    tick_in: float | None
    review_in: float | None
    timer_in: float | None
    is_unread: bool
    has_event: bool


def live(world: World, databases: Databases) -> Life:
    """Go through a world, until nothing more can happen."""
    with databases.empty() if world.upgrade_at is None else databases.of_last_release() as db:
        return _Session(world, db, partial(databases.upgrade, db)).live()


class _Session:
    def __init__(self, world: World, db: Connection, upgrade: Callable[[], None]) -> None:
        self._world, self._db = world, db
        self._clock, self._service = Clock(db), Service(world)
        self._life = Life(world, self._service.calls)
        self._agenda: list[tuple[float, int, Callable[[], object]]] = []
        self._places = count()
        self._version, self._idle_rounds = 0, 0
        self._tick_at, self._seen_at, self._news_at = 0.0, -math.inf, 0.0
        self._timer_at, self._sample_at = math.inf, math.inf
        for job in world.jobs:
            self._plan(job.at, partial(self._arrive, job))
            if world.phases and (job.fault == 500 or (job.fault == "bug" and world.is_strict)):
                self._plan(world.end + WATCHED, partial(self._cancel, job))
        for second in world.deploys:
            self._plan(second, self._deploy)
        for act in world.acts:
            self._plan(act.second, partial(self._meddle, act))
        self._plan(world.upgrade_at, upgrade)
        self._plan(world.redrive_at, self._redrive)
        if world.pause:
            self._plan(world.pause.since, partial(self._switch, "pause", world.pause))
            self._plan(world.pause.until, partial(self._switch, "resume", world.pause))

    def live(self) -> Life:
        db, clock = self._db, self._clock
        db.execute("select rdq.create_queue('chat'), rdq.create_queue('refunds')")
        settings = {
            "recover": True,
            "on_event": {"queue": "chat", "handler": "say"},
            "on_dead": {"queue": "refunds", "handler": "refund"},
        }
        db.execute("select rdq.create_queue('q', %s)", [Jsonb(settings | self._world.settings)])
        last_second = max(self._world.end, self._world.jobs[-1].at) + WITHIN + 8 * HOUR
        if self._world.is_endless:
            last_second = self._world.end - MINUTE
        while (next_at := self._round()) < last_second:
            self._sample_waiting(next_at)
            if not self._world.phases and db.execute("select from rdq.recoveries()").rowcount:
                self._life.recovering += next_at - clock.now
            clock.skip_to(next_at)
        self._sample_waiting(last_second)
        self._collect_deaths(last_second + WITHIN + HOUR)
        return self._life

    def _collect_deaths(self, second: float) -> None:
        """Go to a second at which no event can be held any more, and read all of them."""
        life = self._life
        self._clock.skip_to(second)
        self._db.execute("select rdq.tick(queues => '{q}')")
        for age, task_id, its_life in self._db.execute(_DEATHS).fetchall():
            life.deaths.append(Death(self._clock.now + age, life.tasks[task_id], its_life))
        life.letters += [(life.tasks[task_id], n) for task_id, n in self._db.execute(_LETTERS)]

    def _round(self) -> float:
        """Do what is due, and return the second at which more may be."""
        while self._agenda and self._agenda[0][0] <= self._clock.now:
            heapq.heappop(self._agenda)[2]()
        if self._clock.now > self._seen_at + 4 * TICK:
            seen = "select rdq.runner_seen(%s, 'host', '1', %s, '{q}', %s)"
            self._db.execute(seen, [self._runner, self._code_version, CONCURRENCY])
            self._seen_at = self._clock.now
        if has_ticked := self._clock.now >= self._tick_at:
            [(problems,)] = self._db.execute("select problems from rdq.upkeep('{q}')")
            if problems:
                raise RuntimeError(f"seed {self._world.seed}: {problems}")
            self._tick_at = math.inf
            if self._clock.now >= self._sample_at:
                self._sample_recoveries()
        outlook = self._outlook()
        if outlook.has_event:
            self._listen()
        called = self._work() if outlook.due_in is not None and outlook.due_in <= 0 else []
        if called:
            outlook = self._outlook()
        self._plan_tick(outlook, called, has_ticked)
        planned_at = self._agenda[0][0] if self._agenda else math.inf
        return min(self._tick_at, self._after(outlook.due_in), planned_at)

    def _plan_tick(self, outlook: _Outlook, called: list[Job], has_ticked: bool) -> None:
        now, calls = self._clock.now, self._life.calls
        waits = (outlook.due_in, outlook.tick_in)
        is_stuck = outlook.is_unread or any(wait is not None and wait <= 0 for wait in waits)
        self._idle_rounds = self._idle_rounds + 1 if is_stuck and not called else 0
        read_in: float | None = 0 if outlook.is_unread else None
        if called:
            # A tick that would only hear of the same failure again waits for the next probe.
            is_dull = all(
                len(calls[job]) > 8 and calls[job][-1].error == calls[job][-2].error
                for job in called
            )
            is_near_return = -10 * MINUTE < now - self._world.end < 2 * HOUR
            read_in = 1.05 * LONGEST_IDLE if is_dull and not is_near_return else TICK
        elif not has_ticked and read_in is not None:
            read_in = None if self._tick_at < math.inf else TICK
        self._tick_at = min(self._tick_at, self._after(outlook.tick_in), self._after(read_in))
        self._plan_review(outlook)

    def _plan_review(self, outlook: _Outlook) -> None:
        """Tick on time for a review that was set long ahead, and ever later for the others.

        An incident that is not over may be reviewed every ten minutes for ever. That matters only
        after news, and a day after the last message.
        """
        now, messages = self._clock.now, self._life.messages
        pending_at = self._timer_at if self._timer_at > now else math.inf
        self._timer_at = min(pending_at, self._after(outlook.timer_in))
        calm = now - self._news_at
        earliest = now + (min(calm, LONGEST_IDLE) if calm < ATTENTIVE else calm)
        if messages and now < (reminder_at := messages[-1].second + DAY):
            earliest = min(earliest, reminder_at + TICK)
        review_at = max(self._after(outlook.review_in), earliest)
        self._tick_at = min(self._tick_at, self._timer_at, review_at)

    def _sample_recoveries(self) -> None:
        now, life = self._clock.now, self._life
        for handler, lane, summary, ids, cause in self._db.execute(_RECOVERIES):
            letters = frozenset(life.tasks[task_id] for task_id in ids)
            life.recoveries.append(Recovery(now, handler, lane, summary, letters, cause))
        self._sample_at = now + 3 * HOUR

    def _sample_waiting(self, idle_until: float) -> None:
        life = self._life
        if life.world.phases and (hours := math.ceil(idle_until / HOUR) - len(life.waiting)) > 0:
            tried = [task_id for task_id, job in life.tasks.items() if life.calls[job]]
            [(is_waiting,)] = self._db.execute(_WAITING, [tried])
            life.waiting += [is_waiting] * hours

    def _after(self, wait: float | None) -> float:
        if wait is None:
            return math.inf
        # What is due and does not happen, as behind a breaker, is asked for less and less often.
        pause = wait + 0.01 if wait > 0 else min(2.0 ** min(self._idle_rounds, 9), LONGEST_IDLE)
        return self._clock.now + pause

    def _outlook(self) -> _Outlook:
        return _Outlook(*self._db.execute(_OUTLOOK).fetchall()[0])

    def _plan(self, second: float | None, action: Callable[[], object]) -> None:
        if second is not None:
            heapq.heappush(self._agenda, (second, next(self._places), action))

    @property
    def _runner(self) -> str:
        return f"runner-{self._version}"

    @property
    def _code_version(self) -> str:
        return f"v{self._version}"

    def _arrive(self, job: Job) -> None:
        if job.key:
            self._life.changed_at[job.key] = self._clock.now
        error = None
        if self._world.is_guarded:
            call = self._service.call(job, self._clock.now, is_guarded=True)
            if call.failure is None:
                return
            error = Jsonb(call.failure)
        values = [job.handler, job.number, job.lane, job.key, error]
        [(task_id,)] = self._db.execute(_SUBMIT, values)
        self._life.tasks.setdefault(task_id, job)

    def _work(self) -> list[Job]:
        claim = [self._runner, CONCURRENCY, self._code_version]
        if not (claims := self._db.execute(_CLAIM, claim).fetchall()):
            return []
        ids, tokens = map(list, zip(*claims, strict=True))
        jobs = [self._life.tasks[task_id] for task_id in ids]
        calls = [self._service.call(job, self._clock.now) for job in jobs]
        for job in jobs:
            if job.stumbles and len(self._life.calls[job]) == 1:
                self._arrive(Job(job.number + 50, self._clock.now, job.lane, job.key))
        if any(call.failure is None for call in calls):
            self._news_at = self._clock.now
        if any(len({c.error for c in self._life.calls[job][-2:] if c.error}) > 1 for job in jobs):
            self._news_at = self._sample_at = self._clock.now
        self._db.execute(_REPORT, [ids, tokens, [c.failure and Jsonb(c.failure) for c in calls]])
        # Now, because retention deletes the history of a task a day after its success.
        for task_id, life, is_extra in self._db.execute(_LAST_ATTEMPTS, [ids]):
            call = calls[ids.index(task_id)]
            call.life, call.is_extra = life, is_extra
        return jobs

    def _listen(self) -> None:
        letters = self._db.execute("select task_id from rdq.dead where queue = 'q'")
        dead = frozenset(self._life.tasks[task_id] for (task_id,) in letters)
        for payload, _ in self._db.execute(_LISTEN).fetchall():
            self._life.messages.append(Message(self._clock.now, json.loads(payload), dead))
            self._news_at = self._clock.now

    def _deploy(self) -> None:
        self._db.execute("select rdq.runner_gone(%s)", [self._runner])
        self._version += 1
        self._tick_at, self._seen_at = 0, -math.inf

    def _redrive(self) -> None:
        self._db.execute("""select rdq.start_run('redrive', '{"queue": "q"}')""")

    def _meddle(self, act: Act) -> None:
        if letter := act.do(self._db):
            job = self._life.tasks[letter[0]]
            if act.verb == "purge":
                self._life.letters.append((job, letter[1]))
            elif act.verb == "withdraw":
                self._life.withdrawn.add(job.key)
        self._tick_at = 0

    def _switch(self, verb: str, pause: Pause) -> None:
        if pause.lane is None:
            self._db.execute(f"select rdq.{verb}_queue('q')".encode())
        else:
            self._db.execute(f"select rdq.{verb}_lane('q', %s)".encode(), [pause.lane])
        self._tick_at = 0

    def _cancel(self, job: Job) -> None:
        for task_id in (task_id for task_id, its in self._life.tasks.items() if its is job):
            with suppress(DatabaseError):  # it may be dead for good
                self._db.execute("select rdq.cancel(%s)", [task_id])
