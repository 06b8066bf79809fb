"""Arguments for any call, by the names and types of its parameters and the words of its name."""

import re
from itertools import cycle, islice

from tests.secrets.marks import PLAIN

LATER = "2999-01-01T00:00:00Z"
VERBS = ["redrive", "purge", "cancel", "archive", "restore"]
# The thing that a call needs for a parameter, if its name matches. The first match counts.
NEEDS = {
    "task_id": {
        "restore": "archived",
        "cancel|retry": "retrying",
        "skip": "blocking",
        "settle": "presumed",
        "revert|compare": "edited",
    },
    "run_id": {"resume": "paused_run", "watch|follow": "finished_run"},
    "cause": {"resume.*recovery|recovery.*resume": "stopped_recovery", "recovery": "recovery"},
    "handler": {"drop.policy": "declared_handler", "drop_endpoint": "endpoint"},
    "queue": {"drop.?queue|queue drop$|create.?queue|queue create|^work$": "empty_queue"},
}
FOR_SOURCES = "source|take_in|^settle(_read)?$|unread|sighted|letters_to|review|left_out|hold_back"
BY_NAME = {
    "action": "redrive",
    "after": None,
    "broker": "kafka",
    "capability": "server",
    "checkpoint": "1",
    "delay": "60s",
    "database": "no-such-database",
    "envelopes": [],
    "group_by": "handler",
    "letters": [{"id": "00000000-0000-5000-8000-000000000000"}],
    "note": "seen",
    "older_than": "1 year",
    "patch": {"order": "coffee"},
    "paths": [],
    "per_second": 5,
    "protocols": ["http"],
    "reason": "why",
    "reasons": ["destination"],
    "shell": "bash",
    "task": {"handler": "h"},
    "tasks": [{"handler": "h", "payload": ""}],
    "url": "https://shop.example/",
}
BY_TYPE = {
    "text": "x",
    "bytea": "{}",
    "json": {},
    "jsonb": {},
    "integer": 1,
    "oid": 1,
    "regrole": 1,
    "xid": 1,
    "double precision": 1,
    "boolean": False,
    "interval": "1 minute",
    "timestamp with time zone": LATER,
}
OPTIONAL = {"queue", "filter", "reason"}
"""The parameters that are given even if they have a default."""


def variants(call, things):
    """Return some sets of arguments, in which each value of each parameter occurs."""
    values = {name: _values(call, name, things) for name in call.parameters}
    count = max(map(len, values.values()), default=1)
    columns = [islice(cycle(each), count) for each in values.values()]
    return [dict(zip(values, row, strict=True)) for row in zip(*columns, strict=True)] or [{}]


def _needed(call, parameter, things):
    for pattern, thing in NEEDS[parameter].items():
        if re.search(pattern, call.name, re.IGNORECASE):
            return [things[thing]]
    return None


def _values(call, name, things):
    kind = call.parameters[name]
    if isinstance(kind, list):  # its choices
        return kind
    is_held = not call.parameters.keys().isdisjoint(("claim_token", "claim_tokens"))
    match name:
        case "task_id" | "prefix" if is_held:
            return [things["running"]]
        case "task_id" | "prefix":
            usual = _needed(call, "task_id", things)
            return usual or ([things["dead"]] if call.writes else things["tasks"])
        case "run_id":
            usual = _needed(call, name, things)
            return usual or ([things["run"]] if call.writes else things["runs"])
        case "cause" | "fingerprint" | "name":
            return _needed(call, "cause", things) or things["causes"][: 1 if call.writes else None]
        case "noted_at":
            noted = "select max(noted_at) from rdq.cause_notes(%s, %s)"
            moment = things.value(noted, things.queue, things["causes"][:1])
            return [moment and moment.isoformat()]
        case "queue" if re.search(FOR_SOURCES, call.name):
            return [f"{things.queue}-source"]
        case "queue" | "handler":
            return _needed(call, name, things) or [things[name]]
        case "task_ids" | "claim_tokens" | "queues" | "fingerprints":
            one = call._replace(parameters=call.parameters | {name[:-1]: "text"})
            return [_values(one, name[:-1], things)]
        case "filter" if call.writes:
            return [{"queue": things.queue, "lane": things["paused_lane"]}]
        case "filter":
            queue = {"queue": things.queue}
            return [queue, *({"fingerprint": cause} for cause in things["causes"]), {}]
        case "lane":
            return [things["paused_lane" if call.writes else "lane"]]
        case "reports" | "tasks" if name == "reports" or "runner" in call.parameters:
            return [[{"task_id": things["running"], "claim_token": things["claim_token"]}]]
        case "runner":  # so that a claim gets something
            return [things["waiting"]]
        case "claim_token" | "role" | "token_id":
            return [things[name]]
        case "id":
            return [things["token_id"] if kind == "text" else "x" * 16]
        case "secret_hash":
            secret = "select secret_hash::text from rdq.token where id = %s"
            return [things.value(secret, things["token_id"])]
        case "handlers" if kind == "text":
            return ["jobs"]
        case "verb":
            return VERBS[:1] if call.writes else VERBS
        case "status":
            return ["DEAD", "PENDING"]
        case "term":
            return [things["dead"]] if call.writes else [PLAIN["order"], "violates"]
        case _ if name in BY_NAME:
            return [BY_NAME[name]]
    return [[BY_TYPE[kind[:-2]]] if kind.endswith("[]") else BY_TYPE[kind]]
