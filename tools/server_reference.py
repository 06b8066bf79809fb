"""The reference of rdq-server: its routes from the OpenAPI document, its options, its metrics."""

import json
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import fields
from pathlib import Path
from typing import Any

import click

import rdq_server
from rdq_server import command
from rdq_server.api.openapi import document
from rdq_server.settings import Settings
from tools.pages import FOLDER, below_introduction, table

FIRST_TAGS = ("submit", "claims", "reports", "checkpoints", "tasks", "dead_letters", "runs")

Object = dict[str, Any]


def files() -> dict[Path, str]:
    """Return what each file should contain."""
    openapi = document()
    return {
        FOLDER / "openapi.json": json.dumps(openapi, indent=1) + "\n",
        **below_introduction("rest.md", [*_routes(openapi), *_objects(openapi)]),
        **below_introduction("server.md", ["## Options", _options(), "## Metrics", _metrics()]),
    }


def _routes(openapi: Object) -> Iterator[str]:
    by_tag: dict[str, list[str]] = defaultdict(list, {tag: [] for tag in FIRST_TAGS})
    for path, methods in openapi["paths"].items():
        for method, operation in methods.items():
            heading = f"### `{method.upper()} {path}`"
            by_tag[operation["tags"][0]] += [heading, *_operation(operation)]
    for tag, parts in by_tag.items():
        yield f"## {tag.replace('_', ' ').capitalize()}"
        yield from parts


def _operation(operation: Object) -> Iterator[str]:
    yield operation["summary"] + (" It needs no token." if operation.get("security") == [] else "")
    yield operation["description"]
    for place in ("query", "header"):
        given = [each for each in operation["parameters"] if each["in"] == place]
        rows = (_field(each["name"], each["schema"], each["required"]) for each in given)
        yield table((place, "type", "notes"), rows)
    lines = [f"- Body: {_content(body)}"] if (body := operation.get("requestBody")) else []
    answers = operation["responses"]
    lines += [f"- {status}: {_content(answers[status])}" for status in answers if status < "400"]
    lines.append(f"- [Errors](#errors): {', '.join(s for s in answers if s >= '400')}")
    yield "\n".join(lines)


def _content(body: Object) -> str:
    return (
        ", or ".join(
            _type(content["schema"]) if media == "application/json" else f"`{media}`"
            for media, content in body.get("content", {}).items()
        )
        or "no content"
    )


def _objects(openapi: Object) -> Iterator[str]:
    yield "## Objects"
    for name, schema in sorted(openapi["components"]["schemas"].items()):
        yield f"### `{name}` object"
        yield schema.get("description", "")
        rows = (
            _field(key, field, key in schema.get("required", ()))
            for key, field in schema.get("properties", {}).items()
        )
        yield table(("field", "type", "notes"), rows)


def _field(name: str, schema: Object, required: bool) -> tuple[str, str, str]:
    notes = [each.get("description") for each in (schema, *schema.get("anyOf", ()))]
    if schema.get("default") is not None:
        notes.append(f"Default: `{json.dumps(schema['default'])}`.")
    return f"`{name}`{'' if required else '?'}", _type(schema), " ".join(filter(None, notes))


def _type(schema: Object) -> str:
    match schema:
        case {"$ref": reference}:
            name = reference.rpartition("/")[2]
            return f"[`{name}`](#{name.lower().replace('.', '')}-object)"
        case {"anyOf": choices}:
            return " or ".join(sorted(map(_type, choices), key="null".__eq__))
        case {"enum": values}:
            return ", ".join(f"`{value}`" for value in values)
        case {"items": dict(item)}:
            return f"array of {_type(item)}"
        case {"type": kind, "minimum": least, "maximum": most} if most <= 10**6:
            return f"{kind} ({least:,} to {most:,})"
        case {"format": kind} | {"contentEncoding": kind} | {"type": kind}:
            return str(kind)
    return "any JSON"


def _options() -> str:
    settings = {field.name for field in fields(Settings)}
    rows = []
    for option in command.main.params:
        if isinstance(option, click.Option) and option.expose_value:
            flags = ", ".join(f"`{flag}`" for flag in (*option.opts, *option.secondary_opts))
            variable = option.envvar or f"RDQ_SERVER_{option.name}".upper()
            names = f"{flags}<br>`{variable}`"
            if option.name in settings:
                names += f"<br>`{option.name}=`"
            meaning = option.help or ""
            if option.default and isinstance(option.default, str | int | float):
                meaning += f" Default: {'on' if option.is_flag else f'`{option.default}`'}."
            rows.append((names, meaning))
    return table(("option, variable, keyword", "meaning"), rows)


def _metrics() -> str:
    rows = (
        (f"`{each.name}{'_total' * (each.type == 'counter')}`", each.type, each.documentation)
        for each in rdq_server.app(console=False).service.registry.collect()
        if each.name.startswith("rdq_")
    )
    return table(("metric", "type", "meaning"), rows)


def write() -> None:
    """Write the files. This needs no database."""
    for path, text in files().items():
        path.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    write()
