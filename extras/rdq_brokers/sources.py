"""Reads the tables ``[sources.NAME]`` of the configuration file."""

import importlib
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any, Final

from rdq_admin.cli.configuration.config_file import Configuration, ConfigurationError, unknown_key
from rdq_admin.operations.parsing import times
from rdq_brokers import credentials, handwritten
from rdq_brokers.adapter import Adapter, Option, Source
from rdq_runner.text.extras import install_command

BROKERS: Final = ("kafka", "nats", "rabbitmq", "redis", "sqs")

_KEYS: Final = {
    "broker": Option(str, is_required=True),
    "url": Option(str, "", is_required=True),
    "from": Option(str, is_required=True),
    "return_to": Option(object, {}),
    "window": Option(timedelta, timedelta(minutes=5)),
    "retry_within": Option(timedelta, timedelta(hours=1)),
    "client": Option(dict, {}),
    "fields": Option(dict, {}),
    "drop_headers": Option(list, ()),
}
_EXPECTED: Final = {
    str: "a text in quotes",
    bool: "true or false",
    int: "a whole number",
    list: 'a list of names, such as ["billing"]',
    dict: "a table",
}
_SECRETIVE: Final = ("url", "client", "registry")
# As Confluent's clients name them.
_REGISTRY: Final = (
    "url",
    "basic.auth.user.info",
    "bearer.auth.token",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
    "ssl.key.password",
)
_LONGEST_WINDOW: Final = timedelta(days=30)


class _Problem(Exception):
    """What is wrong, followed by the keys that lead to it. It never quotes a value."""


def adapter_of(broker: str) -> type[Adapter]:
    """Import a broker's adapter, and with it its client library."""
    adapter: type[Adapter] = importlib.import_module(f"rdq_brokers.adapters.{broker}").Broker
    return adapter


def read(configuration: Configuration, environment: Mapping[str, str]) -> list[Source]:
    """Return the sources of a file.

    :raises ConfigurationError: with a line for each mistake.
    """
    sources, problems = [], []
    for name, table in configuration.sources.items():
        found: list[_Problem] = []
        if source := _source(name, table, environment, found):
            recover = configuration.queues.get(name, {}).get("recover", False)
            sources.append(replace(source, expects_recovery=recover is not False))
        problems += [configuration.error(("sources", name, *p.args[1:]), p.args[0]) for p in found]
    if not configuration.sources:
        problems.append(f"{configuration.path}: has no table [sources.NAME]")
    if problems:
        raise ConfigurationError("\n".join(problems))
    return sources


def _source(
    name: str, table: Mapping[str, Any], environment: Mapping[str, str], problems: list[_Problem]
) -> Source | None:
    broker = table.get("broker")
    if not isinstance(broker, str) or broker not in BROKERS:
        problems.append(_Problem(f"expected one of {', '.join(BROKERS)}", "broker"))
        return None
    try:
        own = adapter_of(broker).OPTIONS
    except ModuleNotFoundError as error:
        advice = f"this broker needs an extra: {install_command(broker)}"
        problems.append(_Problem(f"{error.name} is not installed; {advice}", "broker"))
        return None
    # boto3 knows the address of SQS.
    keys = {**_KEYS, **own, **({"url": Option(str, "")} if broker == "sqs" else {})}
    if broker == "kafka":
        keys["registry"] = Option(dict, {})
        if isinstance(table.get("registry"), str):
            table = {**table, "registry": {"url": table["registry"]}}
        dotted = (key for key in ("client", "registry") if isinstance(table.get(key), dict))
        table = {**table, **{key: _dotted(table[key]) for key in dotted}}
    problems += [_Problem(unknown_key(key, keys), key) for key in table if key not in keys]
    values: dict[str, Any] = {}
    for key, option in keys.items():
        try:
            if key == "from" and key in table and broker == "kafka":
                values[key] = _topics(_resolved(table[key], environment, key))
            elif key in table:
                values[key] = _typed(key, option, _resolved(table[key], environment, key))
            elif option.is_required:
                raise _Problem("this key is required", key)
            else:
                values[key] = option.default
        except _Problem as problem:
            problems.append(problem)
    # In Redis, the consumer's own stream is the source.
    if (
        not problems
        and broker != "redis"
        and {*values["from"].split(",")} & {*values["return_to"].values()}
    ):
        advice = "name the queue or topic that the consumer reads"
        problems.append(_Problem(f"names the source itself; {advice}", "return_to"))
    if not problems and broker == "sqs":
        problems += _addresses(values["from"], values["return_to"])
    if problems:
        return None
    return Source(
        name=name,
        from_=values.pop("from"),
        window=values.pop("window").total_seconds(),
        retry_within=values.pop("retry_within").total_seconds(),
        options={key: values.pop(key) for key in own},
        # All the rest, so that a key of _KEYS without a field in Source is an error.
        **values,
    )


def _addresses(from_: str, return_to: Mapping[str, str]) -> list[_Problem]:
    """Refuse a URL or an ARN. Cut to its name, it could mean a queue of another account."""
    advice = "expected the name of a queue, which is the last part of its URL or ARN"
    given = {"from": [from_], "return_to": [*return_to, *return_to.values()]}
    return [_Problem(advice, key) for key in given if re.search("[:/]", "".join(given[key]))]


def _dotted(table: Mapping[str, Any]) -> dict[str, Any]:
    """Restore the names of librdkafka, since TOML makes a table of an unquoted sasl.password."""
    flat: dict[str, Any] = {}
    for key, value in table.items():
        inner = _dotted(value) if isinstance(value, dict) else {"": value}
        flat |= {f"{key}.{rest}" if rest else key: item for rest, item in inner.items()}
    return flat


def _resolved(value: object, environment: Mapping[str, str], *keys: str) -> Any:
    """Replace each ``env:NAME``, and refuse a secret that is written out."""
    match value:
        case dict():
            return {key: _resolved(item, environment, *keys, key) for key, item in value.items()}
        case list():
            return [_resolved(item, environment, *keys) for item in value]
        case str() if value.startswith("env:"):
            variable = value.removeprefix("env:").strip()
            if not variable.isidentifier():
                raise _Problem("expected the name of a variable after env:", *keys)
            # A secret that was read from a file often ends in a line break.
            if found := environment.get(variable, "").strip("\r\n"):
                return found
            raise _Problem(f"the variable {variable} is not set, or is empty", *keys)
        case str() | int() if keys[0] in _SECRETIVE and not isinstance(value, bool):
            if any(credentials.in_value(keys[-1], str(value))):
                raise _Problem(
                    "this file must not contain a password; put the whole value into a variable,"
                    ' and write "env:NAME" here',
                    *keys,
                )
    return value


def _typed(key: str, option: Option, value: Any) -> Any:
    if key == "return_to":
        return _destinations(value)
    if option.type is timedelta:
        return _duration(key, value)
    if option.type is datetime:
        return _time(key, value)
    is_right = type(value) is option.type and (option.type is not str or _is_name(value))
    if not is_right or (option.type is list and not all(map(_is_name, value))):
        raise _Problem(f"expected {_EXPECTED[option.type]}", key)
    return _fields(value) if key == "fields" else _registry(value) if key == "registry" else value


def _registry(table: dict[str, Any]) -> dict[str, Any]:
    table.pop("basic.auth.credentials.source", None)  # people copy it, and rdq has one source
    for name, value in table.items():
        if name not in _REGISTRY:
            raise _Problem(unknown_key(name, _REGISTRY), "registry", name)
        if not (_is_name(value) and value.isprintable()):
            raise _Problem("expected one line of text", "registry", name)
    if not re.fullmatch(r"https?://(?!.*,\s*http)[^\s?#]+", table.get("url", "")):
        raise _Problem('expected one URL, such as "https://registry:8081"', "registry", "url")
    try:
        importlib.import_module("rdq_brokers.schemas.records")
    except ModuleNotFoundError as error:
        advice = f"a registry needs an extra: {install_command('schemas')}"
        raise _Problem(f"{error.name} is not installed; {advice}", "registry") from None
    return table


def _topics(value: Any) -> str:
    if isinstance(value, str) and value.startswith("^"):
        try:
            return re.compile(value).pattern
        except re.error as error:
            raise _Problem(f"is not a regular expression: {error.msg}", "from") from None
    names = value if isinstance(value, list) else [value]
    if not (names and all(_is_name(name) and name[0] != "^" for name in names)):
        raise _Problem(
            "expected a topic, a list of topics, or one pattern that begins with ^", "from"
        )
    return ",".join(names)


def _fields(table: dict[str, Any]) -> dict[str, Any]:
    for part, name in table.items():
        if part not in handwritten.FIELDS:
            raise _Problem(unknown_key(part, handwritten.FIELDS), "fields", part)
        if part == "ignore":
            if not (isinstance(name, list) and all(map(_is_name, name))):
                raise _Problem(f"expected {_EXPECTED[list]}", "fields", part)
        elif not _is_name(name):
            raise _Problem('expected a header, or a path such as "$.error.text"', "fields", part)
        elif (part in handwritten.CONTENT or name[0] == "$") and not re.fullmatch(
            r"\$(\.[^.]+)*", name
        ):
            raise _Problem('expected a path such as "$.record.value"', "fields", part)
    return table


def _time(key: str, value: Any) -> datetime:
    with suppress(TypeError, ValueError):
        if (time := datetime.fromisoformat(value)).tzinfo:
            return time
    raise _Problem('expected a time with its offset, such as "2026-01-31T12:00:00Z"', key)


def _duration(key: str, value: object) -> timedelta:
    if not isinstance(value, str):
        raise _Problem('expected a duration with its unit, such as "5 minutes"', key)
    try:
        duration = times.duration(value)
    except ValueError as error:
        raise _Problem(f"is not a duration: {error}", key) from None
    if key == "window" and not timedelta() < duration <= _LONGEST_WINDOW:
        raise _Problem("expected more than 0 seconds, and at most 30 days", key)
    return duration


def _destinations(value: object) -> dict[str, str]:
    if isinstance(value, list) and all(map(_is_name, value)):
        return {name: name for name in value}
    if not (isinstance(value, dict) and all(map(_is_name, [*value, *value.values()]))):
        raise _Problem(
            'expected a list such as ["orders"], or a table such as {"orders" = "orders.retry"},'
            " in which a name with a dot is in quotes",
            "return_to",
        )
    return value


def _is_name(value: object) -> bool:
    return isinstance(value, str) and bool(value.strip())
