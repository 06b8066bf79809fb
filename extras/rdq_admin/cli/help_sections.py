"""Sorts the options of a command under headings, so that a long help is easy to scan."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import click

from rdq_admin.operations.filter_keys import FILTERS

Sections = Mapping[str, Sequence[str]]
"""The names of the options under each heading, in the order in which the help lists them."""

COMMON: Final = (
    *("as_json", "as_jsonl", "wide", "show_sql", "actor"),
    *("all_nodes", "nodes", "dsn", "password_command", "config", "help"),
)

OF_RUNS: Final[Sections] = {
    "Which tasks": (*(each.name for each in FILTERS), "status", "expired", "listed", "everything"),
    "How fast": ("slow_start", "per_second", "spread", "batch"),
    "Confirm and follow": (
        *("dry_run", "yes", "expected", "reason"),
        *("watching", "interval", "background", "request_id"),
    ),
    "Change or move the tasks": (
        *("patch", "to_queue", "to_handler", "to_handler_version", "out_of_order"),
        *("keep_checkpoint", "clear_checkpoint"),
    ),
    "Only with a TASK_ID": (
        *("payload", "payload_file", "content_type", "headers"),
        *("run_at", "give_up_at", "if_life"),
    ),
}
"""For the commands that start a run."""


class SectionedCommand(click.Command):
    """Its help lists the options without a section, then the sections, then the common ones."""

    def __init__(self, *arguments: Any, sections: Sections, **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        self._sections = sections

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write each heading that has options."""
        # Newer versions of click give their option --help a private name.
        records = {
            "help" if "--help" in parameter.opts else str(parameter.name): record
            for parameter in self.get_params(ctx)
            if isinstance(parameter, click.Option) and (record := parameter.get_help_record(ctx))
        }
        sections = {
            title: [records.pop(name) for name in names if name in records]
            for title, names in self._sections.items()
        }
        common = [records.pop(name) for name in [*records] if name in COMMON]
        for title, listed in {
            "Options": [*records.values()],
            **sections,
            "Common options": common,
        }.items():
            if listed:
                with formatter.section(title):
                    formatter.write_dl(listed)
