"""Applies a configuration file to the database, and tells what it has changed.

A queue, lane or endpoint in the file gets exactly the settings of the file. Settings that the file
leaves out get their defaults, except for the `protections`, which must outlast a deploy. Whatever
the file does not name is left alone. Likewise, a role in the file gets exactly the capabilities of
the file.

Everything happens in one transaction. A dry run makes the same changes and rolls them back, so that
the database checks the values, and shows them as it would store them.
"""

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

import psycopg

from rdq_admin.cli.configuration import protections
from rdq_admin.cli.configuration.config_file import (
    Configuration,
    ConfigurationError,
    Table,
    unknown_key,
)
from rdq_admin.cli.configuration.definitions import CAPABILITIES, Definitions, Row
from rdq_admin.operations.limits import LANE_SETTINGS
from rdq_runner.text.storable import Json

# Headers of a request may contain secrets, so only their names are printed.
_HIDDEN: Final = "headers"
_EVENT_SETTINGS: Final = ("on_dead", "on_event")


@dataclass(frozen=True)
class Change:
    """A queue, lane, endpoint or access of a role that was created or changed.

    :param before: its old settings; None if it was created.
    :param given: the settings that the file names.
    """

    subject: str
    before: Row | None
    after: Row
    given: frozenset[str]

    def lines(self) -> list[str]:
        """Describe the change: the given settings if it was created, otherwise the differences."""
        if self.before is None:
            return [
                f"+ {self.subject}",
                *(f"    {n} = {_shown(n, v)}" for n, v in self.after.items() if n in self.given),
            ]
        return [
            f"~ {self.subject}",
            *(
                f"    {name}: {_shown(name, self.before.get(name))} -> {_shown(name, value)}"
                for name, value in self.after.items()
                if value != self.before.get(name)
            ),
        ]


@dataclass
class Changes:
    """The changes, and the queues, endpoints and protections that the file does not name."""

    made: list[Change] = field(default_factory=list)
    left_alone: list[str] = field(default_factory=list)

    def lines(self) -> list[str]:
        """Describe everything for people."""
        return [
            *(line for change in self.made for line in change.lines()),
            *(f"  {subject} is not in the file: left alone" for subject in self.left_alone),
        ]


def apply(
    connection: psycopg.Connection[object],
    configuration: Configuration,
    *,
    dry_run: bool = False,
    show: Callable[[str], object] = lambda line: None,
    wait_seconds: float = 60.0,
) -> Changes:
    """Apply the queues, lanes, endpoints and access of a file; a second run changes nothing.

    :param connection: a connection in autocommit mode.
    :param dry_run: determine the changes, and roll them back.
    :param show: called with each line that describes the changes, before they are committed.
    :param wait_seconds: how long to wait for another session that applies a file.
    :raises ConfigurationError: if the database refuses a value; nothing was changed.
    :raises psycopg.Error: if the database is unavailable, lacks rdq's functions, or if another
        session holds a lock for too long.
    """
    with connection.transaction() as transaction:
        application = _Application(connection, configuration)
        application.run(wait_seconds)
        if application.problems:
            raise ConfigurationError("\n".join(dict.fromkeys(application.problems)))
        for line in application.changes.lines():
            show(line)
        if dry_run:
            raise psycopg.Rollback(transaction)
    return application.changes


class _Application:
    def __init__(self, connection: psycopg.Connection[object], file: Configuration) -> None:
        self._connection = connection
        self._rdq = Definitions(connection)
        self._file = file
        self.changes = Changes()
        self.problems: list[str] = []
        self._impossible: set[str] = set()

    def run(self, wait_seconds: float) -> None:
        rdq, file = self._rdq, self._file
        rdq.take_turn(wait_seconds)
        self.changes.left_alone = [
            *(f"queue {queue}" for queue in sorted(rdq.queue_names() - file.queues.keys())),
            *(f"endpoint {q} {h}" for q, h in sorted(rdq.endpoint_keys() - file.endpoints.keys())),
        ]
        names = rdq.setting_names()
        # Sorted, because two transactions that lock rows in different orders could deadlock.
        for queue, table in [*self._new_targets(), *sorted(file.queues.items())]:
            settings = self._known(("queues", queue), table, names)
            do = partial(self._set_queue, queue, settings, names)
            self._set(("queues", queue), settings, do, partial(rdq.queue, queue))
            self._stand_in(queue)
        for (queue, lane), table in sorted(file.lanes.items()):
            place = ("lanes", queue, lane)
            settings = self._known(place, table, [*LANE_SETTINGS])
            do = partial(rdq.set_lane, queue, lane, settings)
            self._set(place, settings, do, partial(rdq.lane, queue, lane))
        names = rdq.endpoint_names()
        for (queue, handler), table in sorted(file.endpoints.items()):
            place = ("endpoints", queue, handler)
            settings = self._known(place, table, names)
            do = partial(rdq.set_endpoint, queue, handler, settings)
            self._set(place, settings, do, partial(rdq.endpoint, queue, handler))
        for role, table in sorted(file.access.items()):
            settings = self._known(("access", role), table, [*CAPABILITIES])
            do = partial(rdq.set_access, role, settings)
            self._set(("access", role), settings, do, partial(rdq.access, role))

    def _set_queue(self, queue: str, given: Table, names: list[str]) -> None:
        settings: dict[str, object] = {**dict.fromkeys(names), **given}
        if stored := self._rdq.locked_queue(queue):
            kept = protections.kept(stored, given)
            settings = {name: value for name, value in settings.items() if name not in kept}
            if isinstance(handlers := given.get("handlers"), Mapping):
                settings["handlers"] = policies = dict[str, Any](handlers)
                for handler, ones in protections.kept_in_handlers(stored, given).items():
                    policies[handler] = {**policies.get(handler, {}), **ones}
                    kept |= {f"handlers.{handler}.{name}": one for name, one in ones.items()}
            self.changes.left_alone += [
                f"queue {queue}: {name} = {_shown(name, value)}" for name, value in kept.items()
            ]
        self._rdq.set_queue(queue, settings)

    def _new_targets(self) -> list[tuple[str, Table]]:
        """Return the missing queues that others send events to, without their own such settings."""
        queues = self._file.queues
        targets = [table.get(name) for table in queues.values() for name in _EVENT_SETTINGS]
        named = [target.get("queue") for target in targets if isinstance(target, dict)]
        return [
            (queue, {name: v for name, v in queues[queue].items() if name not in _EVENT_SETTINGS})
            for queue in sorted(queues.keys() - self._rdq.queue_names())
            if queue in named
        ]

    def _stand_in(self, queue: str) -> None:
        """Create a refused queue with defaults until the rollback, to check what depends on it."""
        if self.problems and self._rdq.queue(queue) is None:
            try:
                with self._connection.transaction():
                    self._rdq.set_queue(queue, {})
            except psycopg.Error:
                self._impossible.add(queue)

    def _known(self, keys: tuple[str, ...], table: Table, names: list[str]) -> Table:
        """Return the known settings of a table, and note a problem for each unknown one."""
        for name in table.keys() - names:
            problem = unknown_key(name, names, is_table=isinstance(table[name], dict))
            self.problems.append(self._file.error((*keys, name), problem))
        return {name: value for name, value in table.items() if name in names}

    def _set(
        self,
        keys: tuple[str, ...],
        settings: Table,
        do: Callable[[], None],
        look: Callable[[], Row | None],
    ) -> None:
        try:
            with self._connection.transaction() as savepoint:
                before = look()
                do()
                after = look()
                if after == before:
                    # Without a change there should be no row in the audit either.
                    raise psycopg.Rollback(savepoint)
        except psycopg.Error as error:
            self._note_refusal(keys, settings, error)
            return
        if after is not None and after != before:
            kind, *names = keys
            subject = " ".join(["role" if kind == "access" else kind.removesuffix("s"), *names])
            self.changes.made.append(Change(subject, before, after, frozenset(settings)))

    def _note_refusal(self, keys: tuple[str, ...], settings: Table, error: psycopg.Error) -> None:
        """Note that the database refused a value, at the key that its message names.

        :raises psycopg.Error: the error itself, if it is about anything but a value.
        """
        message = error.diag.message_primary or str(error)
        state = error.sqlstate or ""
        if not state.startswith(("RD", "22")):
            raise error
        if keys[0] in ("lanes", "endpoints") and keys[1] in self._impossible:
            return
        named = [
            name
            for name, value in settings.items()
            if re.search(rf"\b{re.escape(name)}\b", message) or f'"{value}"' in message
        ]
        if len(named) == 1:
            keys = (*keys, *named)
        hint = f" {error.diag.message_hint}" if error.diag.message_hint else ""
        self.problems.append(self._file.error(keys, f"{message}.{hint}"))


def _shown(name: str, value: Json) -> str:
    if name == _HIDDEN and isinstance(value, Mapping):
        return f"{', '.join(value) or 'none'} (values not shown)"
    return "none" if value is None else json.dumps(value, ensure_ascii=False)
