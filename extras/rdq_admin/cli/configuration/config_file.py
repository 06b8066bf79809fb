"""Reads the configuration file: runner options, queues, lanes, endpoints, access and sources.

This module checks only the structure of the file. The command line checks the values of the
runner's options, and the database checks all others.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import date, datetime, time
from difflib import get_close_matches
from math import isfinite
from pathlib import Path
from typing import Any, Final

import psycopg
from psycopg.pq import Conninfo

from rdq_admin.operations.parsing import files
from rdq_runner.database.conninfo import parameters

Value = str | int | float | bool | list["Value"] | dict[str, "Value"]
Table = Mapping[str, Value]

_KEYS: Final = ("dsn", "runner", "queues", "lanes", "endpoints", "access", "sources")
# How similar a known key must be to be suggested, from 0 to 1.
_SIMILARITY: Final = 0.5
_MOST_BYTES: Final = 16 * 2**20
_MOST_LEVELS: Final = 32
QUOTES: Final = "a name with a dot must be in quotes"


class ConfigurationError(Exception):
    """The file is invalid. The message has a line for each error, with the file and the key."""


@dataclass(frozen=True, kw_only=True)
class Configuration:
    """The content of a configuration file.

    :param lanes: the settings of each lane, by queue and lane.
    :param endpoints: the settings of each endpoint, by queue and handler.
    :param access: for each role, the queues of each of its capabilities.
    :param sources: the settings of each source of ``rdq-runner intake``, which checks them.
    """

    path: Path
    dsn: str | None = None
    runner: Table = field(default_factory=dict)
    queues: Mapping[str, Table] = field(default_factory=dict)
    lanes: Mapping[tuple[str, str], Table] = field(default_factory=dict)
    endpoints: Mapping[tuple[str, str], Table] = field(default_factory=dict)
    access: Mapping[str, Table] = field(default_factory=dict)
    sources: Mapping[str, Table] = field(default_factory=dict, repr=False)

    def error(self, keys: Iterable[str], problem: str) -> str:
        """Return the line of an error message about one key."""
        return f"{self.path}: {key_path(keys)}: {problem}"


def load(path: Path) -> Configuration:
    """Read a configuration file.

    :raises ConfigurationError: if it cannot be read, is not TOML, or has an invalid structure.
    """
    import tomllib

    try:
        with path.open("rb") as content:
            text = files.decoded(files.read(content, _MOST_BYTES))
        document = tomllib.loads(text.replace("\n\ufeff", "\n"))  # files that were joined
        if _is_too_deep(document, _MOST_LEVELS):
            raise RecursionError
    except OSError as error:
        raise ConfigurationError(f"{path}: cannot be read: {error.strerror}") from error
    except tomllib.TOMLDecodeError as error:
        raise ConfigurationError(f"{path}: is not TOML: {error}") from error
    except ValueError as error:
        raise ConfigurationError(f"{path}: cannot be read: {error}") from error
    except RecursionError:
        raise ConfigurationError(
            f"{path}: is nested more than {_MOST_LEVELS} levels deep"
        ) from None
    problems = [*_problems(document)]
    if problems:
        file = Configuration(path=path)
        raise ConfigurationError("\n".join(file.error(keys, text) for keys, text in problems))
    return Configuration(
        path=path,
        dsn=document.get("dsn"),
        runner=document.get("runner", {}),
        queues=document.get("queues", {}),
        lanes=_by_queue_and_name(document.get("lanes", {})),
        endpoints=_by_queue_and_name(document.get("endpoints", {})),
        access=document.get("access", {}),
        sources=document.get("sources", {}),
    )


def unknown_key(name: str, known: Iterable[str], *, is_table: bool = False) -> str:
    """Return the error for an unknown key, with the most similar known key or all of them.

    :param is_table: whether its value is a table. The key may then be the part after the dot of a
        queue's name that should have been quoted.
    """
    names = sorted(known)
    # People often write a hyphen instead of an underscore.
    similar = get_close_matches(name.lower().replace("-", "_"), names, n=1, cutoff=_SIMILARITY)
    advice = f"did you mean {similar[0]}?" if similar else f"the known keys are {', '.join(names)}"
    quoted = f"; {QUOTES}" if is_table else ""
    return f"there is no such key: {advice}{quoted}"


def key_path(keys: Iterable[str]) -> str:
    """Return a key as TOML writes it: ``queues."mail.eu".lease``."""
    bare = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-")
    return ".".join(key if key and bare.issuperset(key) else f'"{key}"' for key in keys)


def has_password(dsn: str) -> bool:
    """Whether a connection string contains a parameter that libpq marks as secret.

    :raises ConfigurationError: if it is not a connection string. The message does not quote it,
        because it may contain a password.
    """
    secret = {
        option.keyword.decode() for option in Conninfo.get_defaults() if option.dispchar == b"*"
    }
    try:
        return not secret.isdisjoint(parameters(dsn))
    except psycopg.ProgrammingError as error:
        raise ConfigurationError(str(error)) from None


def _is_too_deep(value: object, levels: int) -> bool:
    if not isinstance(value, dict | list):
        return False
    items = value.values() if isinstance(value, dict) else value
    return levels == 0 or any(_is_too_deep(item, levels - 1) for item in items)


def _by_queue_and_name(queues: Mapping[str, Mapping[str, Table]]) -> dict[tuple[str, str], Table]:
    return {(queue, name): table for queue in queues for name, table in queues[queue].items()}


def _problems(document: Mapping[str, Any]) -> Iterable[tuple[tuple[str, ...], str]]:
    for name, value in document.items():
        if name not in _KEYS:
            yield (name,), unknown_key(name, _KEYS)
        elif name == "dsn":
            yield from ((("dsn",), text) for text in _dsn_problems(value))
        else:
            depth = {"runner": 1, "lanes": 3, "endpoints": 3}.get(name, 2)
            yield from _table_problems((name,), value, depth)


def _dsn_problems(dsn: object) -> Iterable[str]:
    if not isinstance(dsn, str):
        yield "expected a connection string"
        return
    try:
        if has_password(dsn):
            yield (
                "this file must not contain a password; use PGPASSWORD, RDQ_DSN, a password file"
                " (passfile=…) or a service (service=…) instead"
            )
    except ConfigurationError as error:
        yield str(error)


def _table_problems(
    keys: tuple[str, ...], value: object, depth: int
) -> Iterable[tuple[tuple[str, ...], str]]:
    """Check that tables are nested to a depth, and that JSON can represent the values in them."""
    if depth == 0:
        is_texts = isinstance(value, list) and all(isinstance(item, str) for item in value)
        if keys[0] == "access" and not is_texts:
            quoted = f"; {QUOTES}" if isinstance(value, dict) else ""
            example = '["payments", "mail.*"]; ["*"] is all'
            yield keys, f"expected a list of queues, such as {example}{quoted}"
        elif not _is_json_value(value):
            yield keys, "no setting accepts dates, times, or numbers that are not finite"
        elif (keys[0], keys[-1]) == ("queues", "handlers") and isinstance(value, dict):
            for name in _dotted_names(value):
                if len(name) > 1:
                    yield (*keys, *name), f"{QUOTES}: [{key_path((*keys, '.'.join(name)))}]"
    elif not isinstance(value, dict):
        yield keys, "expected a table"
    else:
        for key, content in value.items():
            yield from _table_problems((*keys, key), content, depth - 1)


def _dotted_names(tables: Mapping[str, object]) -> Iterable[tuple[str, ...]]:
    """Return the keys that lead to each innermost table. No value of a policy is a table."""
    for key, table in tables.items():
        if isinstance(table, dict):
            yield from [(key, *rest) for rest in _dotted_names(table)] or [(key,)]


def _is_json_value(value: object) -> bool:
    match value:
        case dict():
            return all(_is_json_value(item) for item in value.values())
        case list():
            return all(_is_json_value(item) for item in value)
        case float():
            return isfinite(value)
    return not isinstance(value, date | time | datetime)
