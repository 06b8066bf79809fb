"""Queues, lanes, endpoints and access in the database: the SQL of ``rdq-runner apply``."""

import json
from collections.abc import Mapping
from typing import Any, Final

import psycopg
from psycopg import sql
from psycopg.errors import InvalidDatetimeFormat
from psycopg.types.json import Jsonb

from rdq_admin.operations.limits import LANE_SETTINGS, NOT_SETTINGS
from rdq_admin.operations.parsing import times
from rdq_runner.schema import locks
from rdq_runner.text.storable import Json

CAPABILITIES: Final = ("producer", "worker", "viewer", "inspector", "operator", "admin", "server")

_ENDPOINT_KEY: Final = frozenset({"queue", "handler"})

Row = dict[str, Json]


class Definitions:
    """Reads and changes queues, lanes, endpoints and access in the caller's transaction.

    Every method raises `psycopg.Error`. If rdq refuses a value, the SQLSTATE begins with RD.
    """

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self._connection = connection

    def take_turn(self, seconds: float) -> None:
        """Wait while another session applies a file, then lock others out until the commit.

        :param seconds: how long to wait.
        :raises psycopg.errors.LockNotAvailable: if another session has held the lock that long.
        """
        try:
            locks.take_turn(self._connection, "rdq-runner apply", seconds)
        except psycopg.errors.LockNotAvailable as error:
            raise psycopg.errors.LockNotAvailable(
                f"another 'rdq-runner apply' has held its lock for {seconds:g} s: {error}; nothing"
                " was changed. Try again when it has finished; if it hangs, end it with"
                " pg_terminate_backend"
            ) from error

    def setting_names(self) -> list[str]:
        """Return the names of a queue's settings."""
        columns = self._connection.execute("select * from rdq.queues limit 0").description
        return [column.name for column in columns or () if column.name not in NOT_SETTINGS]

    def endpoint_names(self) -> list[str]:
        """Return the names of an endpoint's settings: the parameters of ``rdq.set_endpoint``."""
        rows = self._connection.execute(
            """
            select unnest(p.proargnames)
            from pg_proc p
            where p.pronamespace = 'rdq'::regnamespace and p.proname = 'set_endpoint'
            """
        )
        return [name for (name,) in rows if name not in _ENDPOINT_KEY]

    def queue_names(self) -> set[str]:
        """Return the names of all queues."""
        return {name for (name,) in self._connection.execute("select queue from rdq.queues")}

    def endpoint_keys(self) -> set[tuple[str, str]]:
        """Return the queue and handler of every endpoint."""
        rows = self._connection.execute("select queue, handler from rdq.endpoints")
        return {(queue, handler) for queue, handler in rows}

    def queue(self, queue: str) -> Row | None:
        """Return the settings of a queue; None if it does not exist."""
        row = self._connection.execute(
            "select to_json(q) from rdq.queues q where q.queue = %s", [queue]
        ).fetchone()
        return row and _without(row[0], NOT_SETTINGS)

    def locked_queue(self, queue: str) -> Row | None:
        """Return the settings like `queue`, and keep others from changing them until the commit."""
        lock = "select rdq.alter_queue(q.queue, '{}') from rdq.queues q where q.queue = %s"
        self._connection.execute(lock, [queue])
        return self.queue(queue)

    def lane(self, queue: str, lane: str) -> Row:
        """Return a lane's own settings, with None for each that it takes from its queue."""
        [(own,)] = self._connection.execute(
            "select own_settings from rdq.lane_status(%s, %s)", [queue, lane]
        )
        return {name: own.get(name) for name in LANE_SETTINGS}

    def endpoint(self, queue: str, handler: str) -> Row | None:
        """Return the settings of an endpoint; None if it does not exist.

        They include the request headers, which the view ``rdq.endpoints`` hides.
        """
        row = self._connection.execute(
            """
            select to_json(c)
            from rdq.callbacks_by_protocol(queues => null, protocols => '{http,grpc}') c
            where c.queue = %s and c.handler = %s
            """,
            [queue, handler],
        ).fetchone()
        return row and _without(row[0], _ENDPOINT_KEY)

    def access(self, role: str) -> Row:
        """Return the queues of each capability of a role, with None for each that it lacks."""
        query = "select capability, queues from rdq.grants where role = %s"
        return dict.fromkeys(CAPABILITIES) | dict(self._connection.execute(query, [role]))

    def set_access(self, role: str, capabilities: Mapping[str, object]) -> None:
        """Give a role these capabilities in their queues, and take its others away."""
        for name, queues in capabilities.items():
            self._connection.execute("select rdq.grant_access(%s, %s, %s)", [role, name, queues])
        # Tries all, because a caller that may not revoke may not see what there is to revoke.
        for name in (name for name in CAPABILITIES if name not in capabilities):
            try:
                with self._connection.transaction():
                    self._connection.execute("select rdq.revoke_access(%s, %s)", [role, name])
            except psycopg.Error as error:
                # A misspelt role is RD003 too, and must not look as if it had lost its access.
                if error.diag.message_primary != f'role "{role}" has no access as {name}':
                    raise

    def set_queue(self, queue: str, settings: Mapping[str, object]) -> None:
        """Create or change a queue; a setting that is None gets its default.

        ``handlers`` is replaced as a whole, like every other setting.
        """
        if isinstance(handlers := settings.get("handlers"), Mapping):
            stored = (self.queue(queue) or {}).get("handlers")
            settings = {**settings, "handlers": _replacing(stored, handlers)}
        self._connection.execute(
            "select rdq.create_queue(queue => %s, settings => %s)", [queue, Jsonb(dict(settings))]
        )

    def set_lane(self, queue: str, lane: str, settings: Mapping[str, object]) -> None:
        """Replace a lane's own settings; it takes those that are left out from its queue."""
        settings = {name: settings.get(name) for name in LANE_SETTINGS}
        self._connection.execute("select rdq.set_lane(%s, %s, %s)", [queue, lane, Jsonb(settings)])

    def set_endpoint(self, queue: str, handler: str, settings: Mapping[str, object]) -> None:
        """Create or replace an endpoint; settings that are left out get their defaults."""
        settings = {"url": None, **settings}  # the only parameter without a default
        if isinstance(timeout := settings.get("timeout"), str):
            try:  # PostgreSQL's own cast would guess
                settings["timeout"] = times.seconds(timeout)
            except ValueError as error:
                message = f'timeout "{timeout}" is not an interval: {error}'
                raise InvalidDatetimeFormat(message) from None
        arguments = [
            sql.SQL("{} => {}").format(sql.Identifier(name), sql.Placeholder())
            for name in ("queue", "handler", *settings)
        ]
        self._connection.execute(
            sql.SQL("select rdq.set_endpoint({})").format(sql.SQL(", ").join(arguments)),
            # As untyped text, which PostgreSQL converts to the type of each parameter.
            [queue, handler, *map(_text, settings.values())],
        )


def _replacing(stored: object, wanted: object) -> object:
    """Return the change that SQL merges into `stored` to get `wanted`: null for what must go."""
    if not (isinstance(stored, Mapping) and isinstance(wanted, Mapping)):
        return wanted
    return {key: _replacing(stored.get(key), wanted.get(key)) for key in {*stored, *wanted}}


def _text(value: object) -> str | None:
    return value if value is None or isinstance(value, str) else json.dumps(value)


def _without(row: Row, names: frozenset[str]) -> Row:
    return {name: value for name, value in row.items() if name not in names}
