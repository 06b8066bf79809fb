"""The list of commands, docs/reference/commands.md, from what their --help says.

python -m tools.command_reference     writes the page
"""

import inspect
import re
import textwrap
from collections import Counter
from collections.abc import Iterator

import click

from rdq_admin.cli.exits import MEANINGS
from rdq_admin.cli.program import main
from tools.pages import FOLDER, table

PATH = FOLDER / "commands.md"

HEAD = """\
# Commands

These are the commands of `rdq-runner`, as `--help` describes them.
[Command line](command-line.md) has the conventions that they share.

<!-- `make reference` writes this page, from the help of each command. -->"""

Option = tuple[str, str]
"""How an option is written, and what it means."""


def reference() -> str:
    """Return the text of the page."""
    contexts = list(_below(click.Context(main, info_name="rdq-runner")))
    uses = Counter(option for context in contexts for option in _options(context))
    # One flag can have several meanings. Only the most frequent is explained once for all.
    usual = {option[0].split()[0]: option for option, n in reversed(uses.most_common()) if n > 3}
    shared = sorted(usual.values())
    parts = [HEAD, *(part for context in contexts for part in _entry(context, shared))]
    statuses = ((str(status.value), _markdown(meaning)) for status, meaning in MEANINGS.items())
    parts += ["## Shared options", _table(shared)]
    parts += ["## Exit status", table(("status", "meaning"), statuses)]
    return "\n\n".join(parts) + "\n"


def write() -> None:
    """Write the page."""
    PATH.write_text(reference(), encoding="utf-8")


def _below(parent: click.Context) -> Iterator[click.Context]:
    if isinstance(parent.command, click.Group):
        for name, command in sorted(parent.command.commands.items()):
            context = click.Context(command, parent, name, **command.context_settings)
            yield context
            yield from _below(context)


def _options(context: click.Context) -> list[Option]:
    options = (each for each in context.command.params if isinstance(each, click.Option))
    return [record for option in options if (record := option.get_help_record(context))]


def _entry(context: click.Context, shared: list[Option]) -> Iterator[str]:
    words = context.command_path.split()
    text = inspect.cleandoc(context.command.help or "").replace("\b\n", "")
    text, _, example = text.partition("Example:\n")
    yield f"{'#' * len(words)} `{' '.join(words[1:])}`"
    yield f"`{' '.join(words + context.command.collect_usage_pieces(context))}`"
    yield _markdown(text.strip())
    if example:
        yield f"```sh\n{textwrap.dedent(example)}\n```"
    options = _options(context)
    if own := [option for option in options if option not in shared]:
        yield _table(own)
    if flags := [f"`{option[0].split()[0]}`" for option in options if option in shared]:
        yield f"[Shared options](#shared-options): {', '.join(flags)}"


def _table(options: list[Option]) -> str:
    rows = ((f"`{flags}`", _markdown(meaning)) for flags, meaning in options)
    return table(("option", "meaning"), rows)


def _markdown(text: str) -> str:
    """Set as code what is quoted, and what Markdown would take for a dash, a tag or emphasis."""
    literal = r"(?<!\w)'([^']+)'(?!\w)|(--[\w-]*|<\*>|\*)"
    return re.sub(literal, lambda found: f"`{found[1] or found[2]}`", text)


if __name__ == "__main__":
    write()
