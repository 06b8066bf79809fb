"""Writes the OpenAPI 3.1 document from the declared routes."""

import inspect
from collections.abc import Callable, Mapping
from functools import cache
from http import HTTPStatus
from typing import Any

import msgspec

from rdq_runner.database.version import package_version
from rdq_server.api.calls import PREFIX
from rdq_server.api.contract import OPERATIONS, Operation
from rdq_server.api.encoding import JSON
from rdq_server.http.problems import PROBLEM_JSON, ProblemDetails

Object = dict[str, Any]
Describe = Callable[[Any], Object]

_HEADERS = {"201": "Location", "202": "Location", "429": "Retry-After", "503": "Retry-After"}


@cache
def document() -> Object:
    """Return the document of a server that is mounted at the root."""
    wanted: list[tuple[Any, Object]] = []

    def describe(shape: Any) -> Object:
        # The schemas are filled in together, so that two types with one name are told apart.
        wanted.append((shape, {}))
        return wanted[-1][1]

    paths: dict[str, Object] = {}
    for each in OPERATIONS:
        paths.setdefault(PREFIX + each.path, {})[each.method.lower()] = _operation(each, describe)
    schemas, components = msgspec.json.schema_components(
        [shape for shape, _ in wanted], ref_template="#/components/schemas/{name}"
    )
    for (_, place), schema in zip(wanted, schemas, strict=True):
        place.update(schema)
    return {
        "openapi": "3.1.0",
        "info": {"title": "rdq", "version": package_version()},
        "servers": [{"url": "/"}],
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "schemas": components,
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }


def _operation(operation: Operation, describe: Describe) -> Object:
    summary, _, description = (inspect.getdoc(operation.handler) or "").partition("\n\n")
    found: Object = {
        "operationId": operation.handler.__name__,
        "tags": [operation.tag],
        "summary": summary,
        "description": description,
        "parameters": [
            parameter
            for name, shape in operation.parameters.items()
            if name != "body"
            for parameter in _parameters(name, shape)
        ],
    }
    errors = {400, 431, *operation.errors}
    if operation.public:
        found["security"] = []
    else:
        errors |= {401, 403, 503, *([404] if "{" in operation.path else [])}
    if operation.reads:
        errors |= {408, 413, 415, 429}
        body = operation.parameters.get("body")
        needed = not body or any(field.required for field in msgspec.structs.fields(body))
        found["requestBody"] = {"required": needed, **_content(operation.reads, describe)}
    answers = {**{status: {PROBLEM_JSON: ProblemDetails} for status in errors}, **operation.answers}
    found["responses"] = {
        str(status): {
            "description": HTTPStatus(status).phrase,
            **_content(shapes, describe),
        }
        for status, shapes in sorted(answers.items())
    }
    for status, response in found["responses"].items():
        if header := _HEADERS.get(status):
            response["headers"] = {header: {"schema": {"type": "string"}}}
    return found


def _parameters(name: str, shape: Any) -> list[Object]:
    schema = msgspec.json.schema(shape)
    if name not in ("query", "headers"):
        return [{"name": name, "in": "path", "required": True, "schema": schema}]
    struct = schema["$defs"][shape.__name__]
    return [
        {
            "name": key,
            "in": name.removesuffix("s"),
            "required": key in struct["required"],
            "schema": _without_null(field),
        }
        for key, field in struct["properties"].items()
        if not key.endswith("*") and key != "Content-Type"  # OpenAPI has no such parameters
    ]


def _without_null(schema: Object) -> Object:
    """A parameter can be absent, but it cannot be null."""
    rest = {key: value for key, value in schema.items() if key != "anyOf" and value is not None}
    choices: list[Object] = [one for one in schema.get("anyOf", [{}]) if one != {"type": "null"}]
    return rest | (choices[0] if len(choices) == 1 else {"anyOf": choices})


def _content(shapes: Any, describe: Describe) -> Object:
    if shapes is None:
        return {}
    binary = {"type": "string", "format": "binary"}
    return {
        "content": {
            media: {"schema": binary if shape is bytes else describe(shape)}
            for media, shape in (shapes if isinstance(shapes, Mapping) else {JSON: shapes}).items()
        }
    }
