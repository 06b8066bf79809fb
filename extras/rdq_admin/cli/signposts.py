"""Names the command that starts a run, for somebody who looks for it in the wrong group."""

from typing import Final

import click

_STARTS: Final = {
    **{
        verb: f"dlq {verb}"
        for verb in ("redrive", "purge", "archive", "restore", "regroup", "skip")
    },
    "cancel": "task cancel",
    "retry": "retry-now",
    "retry-now": "retry-now",
}


def point_the_way(context: click.Context, group: click.Group, words: list[str]) -> None:
    """Refuse what a group cannot take, if the words tell what was meant."""
    if not words or (word := words[0]) in group.commands or word not in _STARTS:
        return
    verb = "redrive" if (group.name, word) == ("dlq", "retry") else word
    context.fail(
        f"No such command {word!r}.\n"
        f"To {verb.removesuffix('-now')} tasks, use 'rdq-runner {_STARTS[verb]}'."
    )
