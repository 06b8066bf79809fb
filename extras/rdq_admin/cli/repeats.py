"""Refuses a second value for an option, because click would keep the last without a word.

``--queue a --queue b`` reads like both queues, and a command that took one would report success.
"""

from typing import Final

import click

from rdq_admin.cli.signposts import point_the_way
from rdq_admin.operations.parsing.pairs import conflicts

# These say how a command works, not on what, and nobody can mean both values. So the last one
# counts, and the user of a wrapper script can override them.
_OVERRIDABLE: Final = frozenset(
    {"--actor", "--reason", "--limit", "--batch", "--bucket", "--interval", "--port"}
    | {"--timeout", "--lock-timeout", "--wait", "--max-attempts", "--content-type"}
    | {"--per-second", "--spread"}
)
# The same holds for the settings, which have an environment variable, except for these.
_NOT_OVERRIDABLE: Final = frozenset({"--config", "--handlers"})
# For repeatable pairs, by their metavar: how to find the name, which can have only one value.
_PAIRS: Final = {
    "NAME=VALUE": str.partition,
    "GROUP=ROLE": str.rpartition,
}


class Unambiguous(click.Command):
    """A program that checks its whole command line for repeats, before any of it takes effect."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse as usual, unless a value would be lost."""
        if not ctx.resilient_parsing:  # the shell's completion
            _check(ctx, args)
        return super().parse_args(ctx, args)


def _check(context: click.Context, words: list[str]) -> None:
    command = context.command
    # A twin of the command collects every value as text. Other mistakes are left to the real one.
    twin = click.Command(None, params=[*map(_collecting, command.params)])
    found = twin.make_context(
        None,
        [*words],
        resilient_parsing=True,
        allow_interspersed_args=context.allow_interspersed_args,
    )
    for parameter in command.params:
        values = found.params.get(str(parameter.name))
        flag = parameter.opts[0]
        if split := _PAIRS.get(parameter.metavar or ""):
            for name in conflicts(split(pair, "=")[::2] for pair in values or ()):
                context.fail(f"{flag} {name!r} can be given only once")
        elif _takes_one(context, parameter) and len(set(values or ())) > 1:
            context.fail(f"{flag} can be given only once: all values but the last would be ignored")
    if isinstance(command, click.Group):
        point_the_way(context, command, words)
    if isinstance(command, click.Group) and found.args:
        name, *rest = found.args
        if inner := command.get_command(context, name):
            _check(click.Context(inner, context, name, **inner.context_settings), rest)


def _collecting(parameter: click.Parameter) -> click.Parameter:
    if not isinstance(parameter, click.Option):
        return click.Argument([str(parameter.name)], nargs=parameter.nargs)
    names = [str(parameter.name), *parameter.opts, *parameter.secondary_opts]
    # Not is_flag=False, with which click would make the value optional.
    return click.Option(names, is_flag=parameter.is_flag or None, multiple=not parameter.is_flag)


def _takes_one(context: click.Context, parameter: click.Parameter) -> bool:
    if not isinstance(parameter, click.Option) or parameter.is_flag or parameter.multiple:
        return False
    flag, is_setting = parameter.opts[0], parameter.envvar or context.auto_envvar_prefix
    return flag in _NOT_OVERRIDABLE or not (is_setting or flag in _OVERRIDABLE)
