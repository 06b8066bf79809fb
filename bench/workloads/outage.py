"""Tasks arrive steadily while a service is down: how many die, wait how long, and call in vain?

`bench.outage.report` compares that with the ladders of other queues.
"""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Final

from bench.case import Case, Options
from bench.contenders.rdq import Rdq
from bench.figures import Figures
from bench.outage import clock
from bench.outage.story import HOUR, MINUTE, Outage, Result
from bench.outage.worker import live_through
from bench.stage import Stage

NAME: Final = "outage"
RECOVER: Final = "recover"
SETTINGS: Final[Mapping[str, Mapping[str, object]]] = {
    RECOVER: {"recover": True},
    "a breaker": {"lane_by": "handler", "breaker": {}},
    "defaults": {},
}
STATUSES: Final = (503, 502)
"""A 503 is TRANSIENT and has eight attempts, and a 502 is AMBIGUOUS and has five."""
SHORT_HOURS: Final = 2
LONG_HOURS: Final = 48
GAP_MINUTES: Final = 5
RARE_GAP_MINUTES: Final = {503: 30, 502: 48}
"""The fewer tasks share the probes, the more calls each makes. At these gaps a ladder just wins."""
SMALL_SHOP_TASKS: Final = 3


@dataclass(frozen=True)
class Variant:
    """An outage of so many hours with a task every so many minutes, and a key of `SETTINGS`."""

    hours: int
    minutes: int
    status: int | None
    setting: str

    @property
    def error(self) -> str:
        """Without a status, the handler raises an error that says nothing of an outage."""
        return str(self.status or "an unclassified error")

    def outage(self, tasks: int) -> Outage:
        """Return the outage during which so many tasks arrive."""
        return Outage(tasks, self.minutes * MINUTE)

    def __str__(self) -> str:
        return f"{self.hours} h of {self.error}, a task every {self.minutes} min, {self.setting}"


VARIANTS: Final = (
    *(
        Variant(hours, GAP_MINUTES, status, setting)
        for hours in (SHORT_HOURS, LONG_HOURS)
        for status in STATUSES
        for setting in SETTINGS
    ),
    *(Variant(LONG_HOURS, gap, status, RECOVER) for status, gap in RARE_GAP_MINUTES.items()),
    *(Variant(hours, GAP_MINUTES, None, RECOVER) for hours in (SHORT_HOURS, LONG_HOURS)),
    *(
        Variant(hours, hours * 60 // SMALL_SHOP_TASKS, status, RECOVER)
        for hours in (SHORT_HOURS, LONG_HOURS)
        for status in (503, None)
    ),
)


def cases(options: Options) -> Sequence[Case]:
    """One round of each, since the figures are in rdq's time and not in the machine's.

    Fewer tasks shorten the outages, to as long as it takes so many to arrive at the usual rate.
    """
    most_hours = max((options.tasks or 0) * GAP_MINUTES * MINUTE // HOUR, 1)

    def case(variant: Variant) -> Case:
        hours = min(variant.hours, most_hours) if options.tasks else variant.hours
        outage = variant.outage(max(hours * HOUR // (variant.minutes * MINUTE), 1))
        return Case(
            NAME, str(variant), (Rdq,), lambda _, stage: _measure(stage, variant, outage), once=True
        )

    return [case(variant) for variant in VARIANTS]


def _measure(stage: Stage, variant: Variant, outage: Outage) -> Figures:
    clock.install(stage.dsn)
    with stage.session() as connection:
        stage.meter.begin(stage.name)
        fates = live_through(connection, outage, variant.status, SETTINGS[variant.setting])
        result = asdict(Result.of(fates))
        known = {name: value for name, value in result.items() if value is not None}
        return stage.meter.end(outage.tasks, **known)
