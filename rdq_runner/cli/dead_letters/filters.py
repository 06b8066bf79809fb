"""The filter for dead letters that list, groups, timeline, redrive and purge share."""

from collections.abc import Callable, Mapping
from typing import Any, Final, get_args

import click

from rdq_runner.cli.command import Action, option_group, shortened_id
from rdq_runner.cli.typed import past, whole_id
from rdq_runner.database.enumerations import DEAD_REASONS
from rdq_runner.operations.statements import WORD_FILTERS
from rdq_runner.tasks.outcomes import ErrorClass

TEXT_FILTERS: Final = {
    "queue": "Queue name.",
    "handler": "Handler name.",
    "error_type": "Type of the last error; * matches any text, ? one character.",
    "error_class": f"Class of the last error: {', '.join(get_args(ErrorClass))}.",
    "dead_reason": f"Why the task died: {', '.join(DEAD_REASONS)}.",
    "fingerprint": "Fingerprint, as 'dlq groups' prints it. To look, 4 digits may be enough.",
}
LETTER_FILTERS: Final = {
    "cause": "Cause, as 'causes' prints it, with all its fingerprints. Needs --queue.",
    "lane": "Lane name.",
    "message": "Text within the first 200 characters of the last error's message; case-sensitive.",
    "where": "Field of the payload: currency=NOR, or 'a.b=(absent) and c=1'. Needs --queue.",
}
"""What only a dead letter has, and the counts of deaths do not."""
TIME_FILTERS: Final = {
    "since": "Died at or after this time: 2h, 14:00, today, 2026-01-31T18:00:00Z.",
    "until": "Died before this time.",
}


def text_option(name: str, text: str) -> Any:
    """Return the option of a text filter. A second lane or message is refused, not preferred."""
    once: dict[str, Any] = {"multiple": True, "callback": _once} if name in LETTER_FILTERS else {}
    kind = str.upper if name in WORD_FILTERS else str
    return click.option(f"--{name.replace('_', '-')}", type=kind, metavar="TEXT", help=text, **once)


def _once(_context: click.Context, option: click.Parameter, values: tuple[str, ...]) -> str | None:
    if values and option.name == "where":
        return " and ".join(values)
    if len(set(values)) > 1:
        raise click.BadParameter("it can be given only once; run the command for each value")
    return values[0] if values else None


def filter_group(*options: Callable[[Action], Action]) -> Callable[[Action], Action]:
    """Add options to a command, which gets those that were given as the dictionary ``filter_``.

    Its times may be relative: see `CommandSession.resolved`.
    """
    return option_group(
        "filter_", lambda **typed: {k: v for k, v in typed.items() if v is not None}, *options
    )


def _options(texts: Mapping[str, str]) -> list[Any]:
    return [
        *(text_option(name, text) for name, text in texts.items()),
        *(
            click.option(f"--{name}", type=past, metavar="TIME", help=text)
            for name, text in TIME_FILTERS.items()
        ),
    ]


def _redrive(kind: Callable[[str], object]) -> Any:
    text = "Only tasks that died again after this bulk redrive."
    return click.option("--redrive", "redrive_id", type=kind, metavar="ID", help=text)


_OPTIONS: Final = _options(TEXT_FILTERS | LETTER_FILTERS)

trend_options = filter_group(*_options(TEXT_FILTERS))
archive_options = filter_group(*_OPTIONS)
filter_options = filter_group(*_OPTIONS, _redrive(shortened_id("redrive")))
selection_options = filter_group(
    *_OPTIONS,
    _redrive(whole_id),
    click.option(
        "--task",
        "task_ids",
        type=whole_id,
        metavar="ID",
        multiple=True,
        callback=lambda _context, _option, ids: list(ids) or None,
        help="Only this task; repeatable.",
    ),
)
"""The filter of the commands that change dead letters, which can also pick single ones."""
