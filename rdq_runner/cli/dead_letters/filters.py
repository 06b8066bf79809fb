"""The filter for dead letters that list, groups, timeline, redrive and purge share."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final, get_args

import click

from rdq_runner.cli.command import option_group
from rdq_runner.cli.output.times import Moment, past
from rdq_runner.cli.session import CommandSession
from rdq_runner.database.enumerations import DEAD_REASONS
from rdq_runner.tasks.outcomes import ErrorClass

TEXT_FILTERS: Final = {
    "queue": "Queue name.",
    "handler": "Handler name.",
    "error_type": "Type of the last error; * matches any text, ? one character.",
    "error_class": f"Class of the last error: {', '.join(get_args(ErrorClass))}.",
    "dead_reason": f"Why the task died: {', '.join(DEAD_REASONS)}.",
    "fingerprint": "Cause, as 'dlq groups' prints it. To look, 4 digits may be enough.",
}
TIME_FILTERS: Final = {
    "since": "Died at or after this time: 2h, '3 days ago', 2026-01-31T18:00:00Z.",
    "until": "Died before this time.",
}


@dataclass(frozen=True, kw_only=True)
class Filter:
    """A filter with absolute times, as rdq's SQL functions take it.

    :param conditions: all parameters except `until`; None matches everything.
    """

    conditions: Mapping[str, object]
    until: datetime | None

    @property
    def arguments(self) -> dict[str, object]:
        """The arguments for a SQL function."""
        return {**self.conditions, "until": self.until}

    def until_at_most(self, moment: datetime) -> "Filter":
        """Return the filter without the tasks that died at this moment or later."""
        return replace(self, until=min(self.until or moment, moment))


class FilterOptions:
    """A filter as it was typed; its times may be relative. It is false if no option was given."""

    def __init__(self, *, since: Moment | None, until: Moment | None, **others: object) -> None:
        self._others = others
        self._since = since
        self._until = until

    def __bool__(self) -> bool:
        values = (self._since, self._until, *self._others.values())
        return any(value is not None for value in values)

    def resolve(self, session: CommandSession) -> Filter:
        """Return the filter with absolute times, by the database's clock."""
        return Filter(
            conditions={**self._others, "since": resolve_time(self._since, session)},
            until=resolve_time(self._until, session),
        )


def resolve_time(moment: Moment | None, session: CommandSession) -> datetime | None:
    """Return an absolute time; the database's clock is queried only if the time is relative."""
    if moment is None:
        return None
    return moment.at or moment.resolve(session.now)


_OPTIONS: Final = (
    *(
        click.option(f"--{name.replace('_', '-')}", metavar="TEXT", help=text)
        for name, text in TEXT_FILTERS.items()
    ),
    *(
        click.option(f"--{name}", type=past, metavar="TIME", help=text)
        for name, text in TIME_FILTERS.items()
    ),
)

filter_options = option_group("filter_", FilterOptions, *_OPTIONS)
"""Adds the filter to a command, which receives `FilterOptions` as its parameter ``filter_``."""

selection_options = option_group(
    "filter_",
    FilterOptions,
    *_OPTIONS,
    click.option(
        "--redrive",
        "redrive_id",
        type=click.UUID,
        metavar="ID",
        help="Only tasks that died again after this bulk redrive.",
    ),
    click.option(
        "--task",
        "task_ids",
        type=click.UUID,
        metavar="ID",
        multiple=True,
        callback=lambda _context, _option, ids: list(ids) or None,
        help="Only this task; repeatable.",
    ),
)
"""The same for commands that change dead letters, which can also pick single ones."""
