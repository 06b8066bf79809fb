"""Removes from an event what Sentry collects by itself, and may be a payload or a secret.

It works on the event, because the options for this differ between sentry-sdk 2 and 3, and would
apply to the application's processes without a runner too.
"""

import re
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final

import sentry_sdk
from sentry_sdk.serializer import serialize
from sentry_sdk.utils import AnnotatedValue, current_stacktrace  # type: ignore[attr-defined]

from rdq_runner.text.urls import without_paths

_STACKS: Final = ("exception", "threads", "stacktrace")
# The user, tags and contexts are not among these, because the application has chosen them.
_COLLECTED: Final = (*_STACKS, "breadcrumbs", "logentry", "message", "extra")
_PLAIN: Final = (str, Mapping, list, tuple)
_DROPPED_KEYS: Final = ("vars", "sys.argv", "celery-job")
# Deeper than any stack frame lies. It ends a structure that contains itself.
_MAX_DEPTH: Final = 10

# What libpq adds to an error: the key or row that was refused, or a part of the query.
_ERROR_DETAILS: Final = re.compile(r"\n(?:DETAIL:  |CONTEXT:  |QUERY:  |LINE \d+: ).*", re.DOTALL)
# As rdq._redacted_message(), but coarser: Sentry has no database, and groups by the stack.
_QUOTED: Final = re.compile(
    r"""(?<=input_value=)[^\n]*|\{.*|(?<==\()[^\n]*|(?<!\w)b?(['"`])(?:\\.?|[^\\])*?(?:\1(?!\w)|\Z)""",
    re.DOTALL,
)
_WORD: Final = re.compile(r"\S+")
_DATA: Final = re.compile(r"[\d@]")
_CODE_OR_HOST: Final = re.compile(r"\W*(?:\d{1,3}|\w+://[\w.:-]+)\W*")
_MASK: Final = "<value>"
# A string of SQL, or a command of MongoDB.
_QUERY_VALUE: Final = re.compile(r"'[^']*'|\{.*", re.DOTALL)
_HTTP_KEYS: Final = (
    *("url", "http.method"),  # sentry-sdk 2
    *("url.full", "http.request.method"),  # sentry-sdk 3
    "http.response.status_code",
)


def scrubbed(event: dict[str, Any]) -> dict[str, Any]:
    """Return a copy of an event without variables, arguments, URLs' paths and errors' data."""
    try:
        return _scrubbed_event(event)
    except Exception as error:  # sentry-sdk 2 would send the event as it is
        kept = {key: value for key, value in event.items() if key not in _COLLECTED}
        message = f"rdq could not scrub this event: {type(error).__name__}"
        return kept | {"message": message, "threads": {"values": []}}


def _scrubbed_event(event: dict[str, Any]) -> dict[str, Any]:
    # Sentry would attach the stack after all processors, and with its variables.
    if sentry_sdk.get_client().options.get("attach_stacktrace") and _lacks_stack(event):
        event = event | {"threads": {"values": [_current_thread()]}}
    event = event | {key: _scrubbed(event[key], _MAX_DEPTH) for key in _COLLECTED if key in event}
    for error in event.get("exception", {}).get("values", ()):
        if isinstance(error.get("value"), str):
            error["value"] = _without_data(error["value"])
    for breadcrumb in event.get("breadcrumbs", {}).get("values", ()):
        _remove_arguments(breadcrumb)
    return event


def without_own_queries(event: dict[str, Any]) -> dict[str, Any]:
    """Return a copy of an event whose breadcrumbs of rdq's queries have no payloads."""
    if "values" not in event.get("breadcrumbs", ()):
        return event
    breadcrumbs = [dict(each) for each in event["breadcrumbs"]["values"]]
    for each in breadcrumbs:
        if each.get("category") == "query" and "rdq." in str(each.get("message")):
            _remove_arguments(each)
    return event | {"breadcrumbs": {"values": breadcrumbs}}


def _lacks_stack(event: dict[str, Any]) -> bool:
    return event.get("type") != "transaction" and event.keys().isdisjoint(_STACKS)


def _current_thread() -> dict[str, Any]:
    frames = current_stacktrace()["frames"]
    callers = [each for each in frames if not str(each["module"]).startswith("rdq_runner.sentry.")]
    return {"stacktrace": {"frames": callers}, "crashed": False, "current": True}


def _scrubbed(value: object, depth: int) -> Any:
    if value is None or isinstance(value, int | float | datetime | AnnotatedValue):
        return value
    if depth == 0:
        return None
    if hasattr(type(value), "__sentry_repr__") or not isinstance(value, _PLAIN):
        # Not repr(), which would show what Sentry hides, and run the query of a QuerySet.
        return _scrubbed(serialize({"extra": {"value": value}})["extra"]["value"], depth - 1)
    if isinstance(value, Mapping):
        return {k: _scrubbed(v, depth - 1) for k, v in value.items() if k not in _DROPPED_KEYS}
    if isinstance(value, list | tuple):
        return [_scrubbed(each, depth - 1) for each in value]
    return without_paths(_ERROR_DETAILS.sub("", value))


def _without_data(message: str) -> str:
    """Return the plain words of an error's message, with its codes and hosts."""

    def shown(word: re.Match[str]) -> str:
        return _MASK if _DATA.search(word[0]) and not _CODE_OR_HOST.fullmatch(word[0]) else word[0]

    return _WORD.sub(shown, _QUOTED.sub(_MASK, message))


def _remove_arguments(breadcrumb: dict[str, Any]) -> None:
    """Let a breadcrumb of Sentry's own integrations say what was called, but not with what."""
    message, data = str(breadcrumb.get("message")), breadcrumb.get("data") or {}
    match breadcrumb.get("category"):
        case "httplib":
            breadcrumb["data"] = {key: data[key] for key in _HTTP_KEYS if key in data}
        case "query":
            breadcrumb.update(message=_QUERY_VALUE.sub("?", message), data={})
        case "redis" | "subprocess":
            breadcrumb.update(message=message.partition(" ")[0], data={})
