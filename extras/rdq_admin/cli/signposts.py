"""Names the command that starts a run, for somebody who looks for it in the wrong group."""

from difflib import get_close_matches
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
    """Refuse what a group cannot take, if the words or the group's name tell what was meant."""
    if not words or words[0] in group.commands or words[0] in ("--", *context.help_option_names):
        return
    word = words[0].partition("=")[0]  # the value may be a secret
    if group.name == "purge" and word in ("show", "watch", "tasks", "pause", "resume"):
        context.fail(f"No such command {word!r}. Use 'rdq-runner runs {word}'.")
    verb = word if word in _STARTS else group.name
    if (group.name, verb) == ("dlq", "retry"):
        verb = "redrive"
    if verb in _STARTS:
        kind = "option" if word.startswith("-") else "command"
        similar = "".join(
            f" Did you mean {name!r}?" for name in get_close_matches(word, group.commands, 1)
        )
        context.fail(
            f"No such {kind} {word!r}.{similar if verb != word else ''}\n"
            f"To {verb.removesuffix('-now')} tasks, use 'rdq-runner {_STARTS[verb]}'."
        )
