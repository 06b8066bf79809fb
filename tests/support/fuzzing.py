"""Hooks for schemathesis: valid requests meet real things, and are refused only for a reason."""

import os
import re
from functools import cache
from typing import Any

import psycopg
import schemathesis
from schemathesis import Case, CheckContext, HookContext, Response
from schemathesis.specs.openapi.checks import positive_data_acceptance

from tests.support.scenes import Scene

# The only reasons for which a request that fits the document may be a 400 or a 422.
BEYOND_THE_SCHEMA = (
    # Rules about two values.
    "^give either|^both .* are given|request_id differ|^queue is null",
    "is later than give_up_at|^the time range has|^(cause|where) is given without queue",
    "^options has an unknown key|^states is not valid for|^the filter is empty",
    "^resolved_in is given|^filter names no cause",
    # Languages within a text.
    "^patch is not valid|^ticket_url is not|begins or ends with a space$",
    # Rules about the clock, or about earlier requests.
    "^until is|is before the first attempt|^after is not|^this request_id has started",
    # JSON Schema takes 1.0 for an integer, and does not check contentEncoding.
    "Expected `int.*got `float`|^Invalid base64",
    # PostgreSQL cannot store NUL, however deep in a JSON value it is.
    "^a value cannot be stored|NUL character|unsupported Unicode escape",
    r"^the checkpoint cannot be saved: it has \\u0000",
    # RFC 3339 allows offsets from UTC up to 23:59, PostgreSQL up to 15:59.
    "^time zone displacement out of range",
)
_THINGS = {
    **dict.fromkeys(["queue", "queues", "to_queue", "request_id"], "queue"),
    "claim_token": "claim_token",
    "redrive_id": "run",
    "task_ids": "dead",
}


@cache
def _database() -> psycopg.Connection[Any]:
    return psycopg.connect(os.environ["RDQ_DSN"], autocommit=True)


@cache
def _shared() -> Scene:
    return Scene(_database()).complete()


@schemathesis.hook
def filter_case(context: HookContext, case: Case[Any]) -> bool:
    """HTTP wants unknown headers ignored, but schemathesis sometimes expects a refusal."""
    return "x-schemathesis-unknown-property" not in (case.headers or {})


@schemathesis.hook
def before_call(context: HookContext, case: Case[Any], kwargs: dict[str, Any]) -> None:
    """Replace invented names by real ones, or nearly every answer would be a 404."""
    assert case.meta
    route = case.operation.definition.raw["operationId"]
    if not case.meta.generation.mode.is_positive:
        return
    scene = _shared() if case.method.upper() == "GET" else Scene(_database())
    case.path_parameters.update(scene.path_parameters(route))
    for given in case.query, case.body:
        if isinstance(given, dict):
            for key, thing in _THINGS.items():
                if given.get(key):
                    given[key] = [scene[thing]] if key.endswith("s") else scene[thing]
            if given.get("where"):
                given["where"] = "card=1"
    if route == "note_cause" and isinstance(case.body, dict):
        case.body["fingerprint"] = scene["fingerprint"]
    if route == "submit" and isinstance(case.body, dict) and not case.body.get("payload_base64"):
        case.body.setdefault("payload", 1)
    if route == "claim":
        assert scene["waiting"]  # so it need not wait


@schemathesis.check
def valid_data_is_accepted(context: CheckContext, response: Response, case: Case[Any]) -> None:
    """Schemathesis's own check, with the exceptions above."""
    detail = response.json()["detail"] if response.status_code in (400, 422) else ""
    if not any(re.search(reason, detail) for reason in BEYOND_THE_SCHEMA):
        positive_data_acceptance(context, response, case)
