"""What a seed draws: a queue, its tasks, an outage, and what people do meanwhile."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final, Literal

from bench.outage.story import HOUR, MINUTE, duration
from proof.outages.meddling import VERBS, Act

Error = int | str
"""An HTTP status, or a key of `service.EXCEPTIONS`."""
Lanes = int | Literal["each"]
"""How many lanes the tasks share; or each has its own, as with a lane for each row of a table."""

DAY: Final = 24 * HOUR
START: Final = HOUR
"""When an outage begins. Tasks succeed before that."""
REFUSALS: Final = frozenset({302, 400, 401, 403, 404, 405})
ERRORS: Final[Sequence[Error]] = (
    *("refused", "timeout", 429, 500, 502, 503),
    *(401, 403, 404, 405, 302, "unclassified"),
)
PASSING_ERRORS: Final[Sequence[Error]] = ("refused", "timeout", 429, 502, 503)
LATE_ERRORS: Final[Sequence[Error]] = (400,)
"""Never the first answer that a task gets, which would make it a bad task."""
FAULTS: Final[Sequence[Error]] = (404, 404, 422, 402, 409, 500, "bug", 400, "own")
"""What a bad task gets from a service that works."""
HANDLER_FAULTS: Final = ("bug", "own")
"""These come before the call, so also in an outage. "own" is the handler's `Permanent`."""
MOST_TASKS: Final = 60
MOST_TASK_HOURS: Final = 200
"""The tasks of an outage times its hours, which bounds the time that it takes to live through."""
RAGGED_SECONDS: Final = 10 * MINUTE
HEALTHY: Final = "healthy"
"""The lane that keeps a queue busy, and is never down."""
HANDLERS: Final = ("post", "bill", "mail", "index", "ship", "export")
RESTART: Final[Sequence[Error]] = ("db terminates", "db refuses", "db starts")
"""What the clients of the application's database get, in turn, while it restarts."""
ENDLESS: Final[Sequence[Sequence[Error]]] = (
    *((503, 400), (503, 400), (503, 401), (503, 402), ("refused", 403)),
    *((401,), (402,), (403,), (503,)),
)
"""The errors of an outage whose last one never ends."""
FOR_EVER: Final = 30 * HOUR
"""Long enough for a day of silence to show."""
ORDINARY_SEEDS: Final = range(25)
"""These draw one handler and one outage that ends. Between them they have every complication."""


@dataclass(eq=False)
class Job:
    """Work that the application wants done.

    :param stumbles: its first call gets a 503 from a service that works, and while that call is
        under way the application submits its key again.
    """

    number: int
    at: float
    lane: str | None
    key: str | None = None
    fault: Error | None = None
    stumbles: bool = False
    handler: str = HANDLERS[0]


@dataclass(frozen=True)
class Phase:
    """A time in which the lanes that are down answer with one error."""

    since: float
    until: float
    error: Error


@dataclass(frozen=True)
class Outage:
    """Phases that follow each other without a gap."""

    since: float
    until: float


@dataclass(frozen=True)
class Pause:
    """A person pauses a lane, or with None the queue."""

    since: float
    until: float
    lane: str | None


@dataclass
class World:
    """Everything that happens to a queue. Times are seconds from its creation.

    :param is_guarded: the application makes each first call itself, and submits only a failure.
    :param is_ragged: for a while after the return, half of the repeated calls still fail.
    :param is_endless: the service never returns, and the world stops just before `end`.
    :param has_api_client: a status comes as an exception with `status_code`, and not from httpx.
    :param upgrade_at: until then, the last release is installed.
    :param redrive_at: then a person redrives all that has failed, with the default options.
    :param acts: what else people do.
    """

    seed: int
    lanes: Lanes
    jobs: list[Job]
    settings: dict[str, object] = field(default_factory=dict)
    phases: Sequence[Phase] = ()
    down: frozenset[str | None] = frozenset()
    deploys: Sequence[float] = ()
    is_guarded: bool = False
    is_ragged: bool = False
    is_endless: bool = False
    has_api_client: bool = False
    upgrade_at: float | None = None
    redrive_at: float | None = None
    pause: Pause | None = None
    acts: Sequence[Act] = ()

    @property
    def end(self) -> float:
        """The second at which the service returns for good."""
        return self.phases[-1].until if self.phases else START

    @property
    def length(self) -> float:
        """The seconds for which the service is down."""
        return sum(outage.until - outage.since for outage in self.outages)

    @property
    def outages(self) -> list[Outage]:
        """The times in which the service is down."""
        starts, ends = {p.since for p in self.phases}, {p.until for p in self.phases}
        return list(map(Outage, sorted(starts - ends), sorted(ends - starts), strict=False))

    @property
    def is_strict(self) -> bool:
        """Whether the lanes keep their order."""
        return "lane_order" in self.settings

    def is_down(self, lane: str | None, second: float) -> bool:
        """Tell whether a call in a lane meets the outage."""
        return lane in self.down and any(p.since <= second < p.until for p in self.phases)

    def return_after(self, second: float) -> float:
        """Return when the service next comes back, or else when it last did."""
        return next((outage.until for outage in self.outages if second < outage.until), self.end)

    def story(self) -> str:
        """Describe it in a line."""
        jobs = [job for job in self.jobs if job.lane != HEALTHY]
        handlers = len({job.handler for job in jobs})
        traits = {
            "no return": self.is_endless,
            "hours of calm between them": len(self.outages) > 1,
            "an API client": self.has_api_client,
            f"{handlers} handlers": handlers > 1,
            "a busy lane beside them": len(jobs) < len(self.jobs),
            "dedupe keys": any(job.key for job in jobs),
            "a change that joins a retry": any(job.stumbles for job in jobs),
            "guarded": self.is_guarded,
            "a ragged return": self.is_ragged,
            f"{len(self.deploys)} deploys": self.deploys,
            f"an upgrade after {_after_start(self.upgrade_at)}": self.upgrade_at,
            f"a redrive after {_after_start(self.redrive_at)}": self.redrive_at,
            f"{len(self.acts)} acts of people": self.acts,
        }
        parts = [
            f"{len(jobs)} tasks",
            f"lanes: {self.lanes} ({len(self.down)} down)",
            " then ".join(f"{p.error} for {duration(p.until - p.since)}" for p in self.phases),
            *(f"{name}={value}" for name, value in self.settings.items()),
            *(trait for trait, applies in traits.items() if applies),
            *(f"a bad task ({job.fault})" for job in jobs if job.fault and self.phases),
        ]
        if pause := self.pause:
            span = f"from {_after_start(pause.since)} to {_after_start(pause.until)}"
            parts.append(f"{pause.lane or 'the queue'} paused {span}")
        return ", ".join(filter(None, parts))


def draw(seed: int, *, is_plain: bool = False) -> World:
    """Return the world of a seed. A plain one has the same outage, and no complications."""
    random = Random(f"kind of {seed}")
    # The kinds take turns, so that any range of seeds has its share of each.
    match None if seed in ORDINARY_SEEDS else seed % 14:
        case 2 | 9:
            world = _draw_endless(seed, random, may_pause=not is_plain)
        case 4:
            world = _draw_restart(seed, random)
        case 6:
            world = _draw_two_outages(seed, random)
        case 11:
            world = _draw_shared_outage(seed, random)
        case _:
            world = _draw_outage(seed)
            if not is_plain:
                _complicate(world, Random(f"complications of {seed}"))
    world.jobs.sort(key=lambda job: job.at)
    return world


def meddled(seed: int) -> World:
    """Return a world whose outage may outlast `within`, and in which people keep interfering."""
    random = Random(f"meddling of {seed}")
    phase = Phase(START, START + random.uniform(HOUR, 3 * HOUR), random.choice(PASSING_ERRORS))
    world = _draw_small(seed, [phase], random)
    world.settings |= {"max_attempts": 2, "recover": {"within": random.choice([HOUR, 2 * HOUR])}}
    if world.lanes:
        world.settings |= {"lane_order": "strict", "lane_on_dead": random.choice(["block", "park"])}
    _add_jobs(world, 30, START, world.end + 20 * MINUTE, random)
    for job in world.jobs:
        job.key = random.choice([None, f"{job.lane}/{random.randrange(8)}"])
        job.fault = random.choice([None] * 15 + [404, 422, 500])
    # Each verb once, so that few worlds have them all.
    world.acts = [Act(random.uniform(START, world.end + 20 * MINUTE), verb) for verb in VERBS]
    world.jobs.sort(key=lambda job: job.at)
    return world


def steady(seed: int, lanes: Lanes, *, tasks: int, hours: float, batch: int) -> World:
    """Return a world without an outage, in which one task in a hundred is a true 404."""
    random = Random(seed)
    bad = set(random.sample(range(tasks), tasks // 100))
    jobs = [
        Job(
            number,
            at=number // batch * batch * hours * HOUR / tasks,
            lane=_lane(lanes, number, random),
            fault=404 if number in bad else None,
        )
        for number in range(tasks)
    ]
    return World(seed, lanes, jobs)


def _draw_outage(seed: int) -> World:
    random = Random(seed)
    choices: Sequence[Lanes] = (0, 1, 5, 40, "each")
    lanes = random.choice(choices)
    length = _log_uniform(10 * MINUTE, 2 * DAY, random)
    is_small = random.random() < 0.5
    size = (
        int(_log_uniform(1, MOST_TASKS + 1, random)) if is_small else random.randint(1, MOST_TASKS)
    )
    size = min(size, int(MOST_TASK_HOURS * HOUR / length))
    world = World(seed, lanes, [], phases=_draw_phases(length, random))
    if lanes and random.random() < 0.2:
        world.settings |= {"lane_order": "strict", "lane_on_dead": random.choice(["block", "park"])}
    if lanes and random.random() < 0.2:
        world.settings["breaker"] = random.choice([{}, {"sample": 5}])
    world.jobs = _draw_jobs(world, size, random)
    share = random.choice([0, 0.4, 1, 1])
    used = sorted({job.lane for job in world.jobs}, key=str)
    world.down = frozenset([world.jobs[0].lane, *(x for x in used if random.random() < share)])
    if random.random() < 0.25:
        deploys = range(random.randint(1, 5))
        world.deploys = sorted(random.uniform(START, world.end + 2 * HOUR) for _ in deploys)
    if lanes and random.random() < 0.25:
        minutes = sorted({job.at // MINUTE * MINUTE for job in world.jobs})
        world.jobs += [Job(100 + n, at, HEALTHY) for n, at in enumerate(minutes)]
    return world


def _draw_endless(seed: int, random: Random, *, may_pause: bool) -> World:
    *earlier, last = random.choice(ENDLESS)
    change_at = START + random.uniform(20 * MINUTE, 2 * HOUR) * len(earlier)
    phases = [Phase(START, change_at, error) for error in earlier]
    world = _draw_small(seed, [*phases, Phase(change_at, START + FOR_EVER, last)], random)
    world.is_endless = True
    _add_jobs(world, random.randint(1, 4), START, START + 10 * MINUTE, random)
    if may_pause and random.random() < 0.25:
        since = START + random.uniform(0, 2 * HOUR)
        world.pause = Pause(since, since + DAY + 3 * HOUR, None)
    return world


def _draw_restart(seed: int, random: Random) -> World:
    length = random.uniform(MINUTE, 5 * MINUTE)
    edges = [START + length * share for share in (0, 0.15, 0.7, 1)]
    world = _draw_small(seed, list(map(Phase, edges, edges[1:], RESTART, strict=False)), random)
    world.has_api_client = False
    return _with_handlers(world, random)


def _draw_shared_outage(seed: int, random: Random) -> World:
    error = random.choice(PASSING_ERRORS)
    phase = Phase(START, START + _log_uniform(10 * MINUTE, 3 * HOUR, random), error)
    return _with_handlers(_draw_small(seed, [phase], random), random)


def _draw_two_outages(seed: int, random: Random) -> World:
    """Return a world whose error comes back while a bad task of its first outage is still tried."""
    error = random.choice(PASSING_ERRORS)
    starts = (START, START + random.uniform(4 * HOUR, 10 * HOUR))
    phases = [Phase(at, at + random.uniform(20 * MINUTE, HOUR), error) for at in starts]
    world = _draw_small(seed, phases, random)
    world.settings["max_attempts"] = 2
    _add_jobs(world, 1, START, START + MINUTE, random)
    world.jobs[-1].fault = random.choice([400, 400, 404, 500])
    for phase in phases:
        _add_jobs(world, random.randint(3, 15), phase.since, phase.until, random)
    return world


def _draw_small(seed: int, phases: Sequence[Phase], random: Random) -> World:
    """Return a world with few lanes, all of which go down, and the tasks that succeed before."""
    world = World(seed, random.choice([0, 0, 0, 1, 3]), [], phases=phases)
    world.has_api_client = random.random() < 0.5
    if attempts := random.choice([None, 1, 2]):
        world.settings["max_attempts"] = attempts
    _add_jobs(world, 2, 0, START - MINUTE, random)
    return world


def _with_handlers(world: World, random: Random) -> World:
    """Add the tasks of several handlers, during the outage and after it."""
    _add_jobs(world, random.randint(20, MOST_TASKS), START, world.end, random)
    _add_jobs(world, random.choice([0, 10]), world.end, world.end + 10 * MINUTE, random)
    handlers = random.randint(3, len(HANDLERS))
    for job in world.jobs:
        job.handler = HANDLERS[job.number % handlers]
    return world


def _add_jobs(world: World, size: int, since: float, until: float, random: Random) -> None:
    for number in range(len(world.jobs), len(world.jobs) + size):
        lane = _lane(world.lanes, number, random)
        world.jobs.append(Job(number, random.uniform(since, until), lane))
        world.down |= {lane}


def _draw_phases(length: float, random: Random) -> list[Phase]:
    errors = [random.choice(ERRORS)]
    for _ in range(random.choice([0, 0, 1, 1, 2])):
        others = (*ERRORS, *LATE_ERRORS, *LATE_ERRORS)
        errors.append(random.choice([error for error in others if error != errors[-1]]))
    shares = (0, *sorted(random.uniform(0.05, 0.95) for _ in errors[1:]), 1)
    edges = [START + length * share for share in shares]
    return [Phase(*phase) for phase in zip(edges, edges[1:], errors, strict=False)]


def _draw_jobs(world: World, size: int, random: Random) -> list[Job]:
    has_keys, has_later_tasks = random.random() < 0.2, random.random() < 0.5
    is_burst = random.random() < 0.2
    phases = [phase for phase in world.phases if phase.error not in LATE_ERRORS]

    def arrival(lot: float) -> float:
        if lot < 0.2:
            return random.uniform(0, START)
        if lot < 0.4 and has_later_tasks:
            return world.end + random.uniform(0, 2 * HOUR)
        [phase] = random.choices(phases, [p.until - p.since for p in phases])
        until = min(phase.until, phase.since + MINUTE) if is_burst else phase.until
        return random.uniform(phase.since, until)

    def job(number: int) -> Job:
        # The first task is a good one that meets the outage.
        at = arrival(random.random() if number else 1)
        lane = _lane(world.lanes, number, random)
        return Job(number, at, lane, f"{lane}/{random.randrange(size)}" if has_keys else None)

    jobs = [job(number) for number in range(size)]
    for number in range(size, size + random.choice([0, 0, 1, 2, 3])):
        bad = job(number)
        bad.key, bad.fault = None, random.choice(FAULTS)
        jobs.append(bad)
    return jobs


def _complicate(world: World, random: Random) -> None:
    first = world.jobs[0]
    world.is_ragged = random.random() < 0.2
    # A guard's own call would pass those that wait in a strict lane.
    world.is_guarded = random.random() < 0.15 and not world.is_strict
    if random.random() < 0.15:
        since = random.uniform(START, world.end)
        until = random.uniform(since, world.end + HOUR)
        world.pause = Pause(since, until, random.choice([first.lane, None]))
    if random.random() < 0.2:
        world.redrive_at = random.uniform(first.at, world.end)
        # Changes that join the letters while they retry again.
        keyed = [job for job in world.jobs if job.key and START < job.at < world.redrive_at]
        world.jobs += [
            Job(200 + n, world.redrive_at + random.uniform(1, MINUTE), job.lane, job.key)
            for n, job in enumerate(keyed[:3])
        ]
    if random.random() < 0.15 and not world.is_guarded and not world.is_strict:
        # A newer task of the key succeeds, and then the last change joins the older one's retry.
        world.settings["dedupe_while"] = "waiting"
        key = f"{first.lane}/changed"
        world.jobs += [
            Job(300, START - 30, first.lane, key, stumbles=True),
            Job(301, START + 1, first.lane, key),
        ]
    # An upgrade does not send what the release before has left dead, so it comes before a refusal.
    latest = next((p.since for p in world.phases if p.error in REFUSALS), world.end)
    if random.random() < 0.15 and latest > START and "dedupe_while" not in world.settings:
        world.upgrade_at = random.uniform(START, latest)


def _lane(lanes: Lanes, number: int, random: Random) -> str | None:
    if not lanes:
        return None
    return f"l{number if lanes == 'each' else random.randrange(lanes)}"


def _log_uniform(low: float, high: float, random: Random) -> float:
    return math.exp(random.uniform(math.log(low), math.log(high)))


def _after_start(second: float | None) -> str:
    return duration(second and second - START)
