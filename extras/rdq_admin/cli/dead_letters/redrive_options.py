"""Options of the commands that redrive one task: changes to it, and its new queue or handler."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final
from uuid import UUID

import click
from psycopg.types.json import Jsonb

from rdq_admin.cli.command import option_group
from rdq_admin.cli.dead_letters.payloads import as_type, read_payload
from rdq_admin.cli.exits import CommandError
from rdq_admin.cli.flags import flag, given_as
from rdq_admin.cli.session import CommandSession
from rdq_admin.cli.typed import future, header
from rdq_admin.operations.parsing.times import Moment

TARGET: Final = (
    *("to_queue", "to_handler", "to_handler_version", "out_of_order"),
    *("keep_checkpoint", "clear_checkpoint"),
)


@dataclass(frozen=True, kw_only=True)
class Edit:
    """What a redrive changes in one task; None leaves a value as it is."""

    payload: str | bytes | None = None
    content_type: str | None = None
    headers: Mapping[str, str] | None = None
    run_at: Moment | None
    give_up_at: Moment | None

    def __bool__(self) -> bool:
        return any(value is not None for value in vars(self).values())

    def checked(self, old_content_type: str) -> "Edit":
        """Return the edit with its payload as its content type demands: UTF-8, or JSON.

        :param old_content_type: the type of the task; it counts unless the edit has a new one.
        :raises CommandError: if the payload is something else.
        """
        if self.payload is None:
            return self
        return replace(self, payload=as_type(self.payload, self.content_type or old_content_type))

    def arguments(self, session: CommandSession) -> dict[str, object]:
        """Return the arguments for ``rdq.redrive``."""
        headers = None if self.headers is None else Jsonb(self.headers)
        return session.resolved(vars(self)) | {"headers": headers}


def require_unredacted(values: Mapping[str, object], task_id: UUID) -> None:
    """Raise a `CommandError` if an envelope, or a value of the audit, hides some of its payload."""
    if values.get("redacted") or values.get("payload", "") is None:
        raise CommandError(
            "you may not see the whole payload, so it cannot be written back; nothing was changed",
            hint=f"Change single values with: rdq-runner dlq redrive {task_id} --patch JSON",
        )


def _edit(
    payload: str | None = None,
    payload_file: str | None = None,
    headers: tuple[tuple[str, str], ...] = (),
    **others: Any,
) -> Edit:
    if payload_file is None:
        content: str | bytes | None = payload
    elif payload is None:
        content = read_payload(payload_file)
    else:
        raise click.UsageError("--payload and --payload-file cannot be used together")
    return Edit(payload=content, headers=dict(headers) or None, **others)


_payload_options: Final = (
    click.option("--payload", metavar="TEXT", help="New payload."),
    click.option(
        "--payload-file", type=click.Path(), help="File with the new payload; - reads stdin."
    ),
)
_type_options: Final = (
    click.option(
        "--content-type", metavar="TEXT", help="Content type of the payload.  [default: unchanged]"
    ),
    click.option(
        "--header",
        "headers",
        type=header,
        multiple=True,
        metavar="NAME=VALUE",
        help="New header; repeatable. They replace the old ones, except rdq's own.",
    ),
)
_time_options: Final = (
    click.option(
        "--run-at",
        type=future,
        metavar="TIME",
        help="Earliest start: 'in 2h', or now.  [default: the task's own]",
    ),
    click.option(
        "--give-up-at",
        type=future,
        metavar="TIME",
        help="Deadline: no attempt starts after this time.",
    ),
)

edit_options = option_group("edit", _edit, *_payload_options, *_type_options, *_time_options)
editor_options = option_group("edit", _edit, *_type_options, *_time_options)
revert_options = option_group("edit", _edit, *_time_options)

target_options = given_as("target", map(flag, TARGET))
