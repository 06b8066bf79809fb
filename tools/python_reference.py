"""The Python reference, docs/reference/python.md, from the signatures and docstrings.

    python -m tools.python_reference     writes the page

It is plain Markdown, so that it reads in a checkout as it does on the site. Signatures come from
the source, where types have their short names.
"""

import ast
import inspect
import re
import sys
import textwrap
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from pathlib import Path
from pkgutil import resolve_name

PATH = Path(__file__).parents[1] / "docs/reference/python.md"

HEAD = """\
# Python reference

Names are imported from `rdq_runner`, unless their entry names another module. The guides to
[handlers](../guides/handlers.md), [producers](../guides/producers.md) and
[testing](../guides/testing.md) show them in use.

<!-- `make reference` writes this page, from the docstrings. -->"""

SECTIONS = {
    "Writing handlers": "Handlers HandlerPolicy QueuedHandler GuardedFunction Task Report",
    "Exceptions": "tasks.outcomes.HandlerError Transient Permanent Ambiguous MalformedPayload"
    " CheckpointRefused Snooze Cancelled TimedOut ChildDied VersionMismatch",
    "Events": "Event DeadEvent FailingEvent CauseEvent MoreCausesEvent RedriveEvent BreakerEvent",
    "Producers": "submit submit_async submit_many submit_many_async producers.submit.TaskOptions"
    " NewTask NewCall withdraw withdraw_async Withdrawal",
    "Failed calls": "guard guard_async guarded guarded_async Handed call_id",
    "Running handlers": "Runner HandlersError SchemaError TooManyOverdue",
    "Testing": "testing.make_task testing.temporary_database testing.Sandbox testing.Attempt",
    "Tracing": "otel.instrument",
    "Sentry": "sentry.RdqIntegration",
    "Migrations": "migrate MigrationReport MigrationError alembic.install_schema"
    " alembic.include_name",
    "Django": "django django.Backend django.register_tasks django.ConnectionCleanup django.dsn",
    "The server": "rdq_server.app",
}
FOR_THE_RUNNER = {
    "Backend.check",
    "Backend.enqueue",
    "Backend.validate_task",
    "Handlers.limits",
    "Handlers.registration",
    "Handlers.registrations",
    "Task.cancellation",
    "Task.of",
}

Function = ast.FunctionDef | ast.AsyncFunctionDef


def reference() -> str:
    """Return the text of the page."""
    parts = [HEAD]
    for title, names in SECTIONS.items():
        parts.append(f"## {title}")
        for name in names.split():
            parts += _entry(name if name.startswith("rdq_") else f"rdq_runner.{name}")
    return "\n\n".join(filter(None, parts)) + "\n"


def write() -> None:
    """Write the page."""
    PATH.write_text(reference(), encoding="utf-8")


def _entry(path: str) -> Iterator[str]:
    module, _, name = path.rpartition(".")
    thing = resolve_name(path)
    if inspect.ismodule(thing):
        yield _markdown(inspect.getdoc(thing))
        return
    # Exceptions give the package as their module, so look in each module that has the object.
    [node] = [
        _definitions(loaded)[name]
        for loaded in list(sys.modules)
        if loaded.startswith(("rdq_runner", "rdq_server"))
        and vars(sys.modules[loaded]).get(name) is thing
        and name in _definitions(loaded)
    ]
    yield f"### `{name}`"
    if module != "rdq_runner":
        yield f"In `{module}`."
    yield from _class(node) if isinstance(node, ast.ClassDef) else _function(node)


@cache
def _definitions(module: str) -> dict[str, Function | ast.ClassDef]:
    """Return the functions and classes of a module; of overloads, the implementation."""
    body = ast.parse(inspect.getsource(sys.modules[module])).body
    return {node.name: node for node in body if isinstance(node, Function | ast.ClassDef)}


def _class(node: ast.ClassDef) -> Iterator[str]:
    def is_public(name: str) -> bool:
        return not name.startswith("_") and f"{node.name}.{name}" not in FOR_THE_RUNNER

    methods = {member.name: member for member in node.body if isinstance(member, Function)}
    generic = f"{node.name}[{', '.join(map(ast.unparse, node.type_params))}]".removesuffix("[]")
    head = f"class {generic}({', '.join(map(ast.unparse, node.bases))})".removesuffix("()")
    if "__init__" in methods:
        head += ":\n" + textwrap.indent(_signature(methods["__init__"]), "    ")
    yield _code(head)
    yield _markdown(ast.get_docstring(node))
    yield "\n".join(
        _field(member, following)
        for member, following in pairwise([*node.body, ast.Pass()])
        if isinstance(member, ast.AnnAssign) and is_public(ast.unparse(member.target))
    )
    for name in filter(is_public, methods):
        yield f"#### `{node.name}.{name}`"
        yield from _function(methods[name])


def _field(node: ast.AnnAssign, following: ast.stmt) -> str:
    item = f"- `{ast.unparse(node.target)}: {ast.unparse(node.annotation)}`"
    if isinstance(node.value, ast.Constant):
        item = f"{item[:-1]} = {ast.unparse(node.value)}`"
    match following:
        case ast.Expr(ast.Constant(str(text))):
            return f"{item}. {_markdown(' '.join(text.split()))}"
    return item


def _function(node: Function) -> Iterator[str]:
    decorators = "".join(f"@{ast.unparse(decorator)}\n" for decorator in node.decorator_list)
    yield _code(decorators + _signature(node))
    yield _markdown(ast.get_docstring(node))


def _signature(node: Function) -> str:
    start = f"{'async ' * isinstance(node, ast.AsyncFunctionDef)}def {node.name}("
    end = f") -> {ast.unparse(node.returns)}" if node.returns else ")"
    parameters = ast.unparse(node.args).replace("=", " = ")
    if len(start + parameters + end) > 80:
        parameters = "\n    " + re.sub(r", (?=\w+:|[*/])", ",\n    ", parameters) + ",\n"
    return start + parameters + end


def _code(text: str) -> str:
    return f"```python\n{textwrap.dedent(text).strip()}\n```"


def _markdown(docstring: str | None) -> str:
    """Translate the little reStructuredText that the docstrings use."""
    text = (docstring or "").replace("``", "`") + "\n"
    text = re.sub(r"::\n\n((?: {4}.*\n|\n)+)", lambda block: f":\n\n{_code(block[1])}\n\n", text)
    text, separator, fields = text.partition("\n\n:")
    fields = re.sub(r"\n:param (\w+):", r"\n- `\1`:", separator + fields)
    fields = re.sub(r"\n:raises (.+?):", r"\n- Raises `\1`:", fields).replace("\n    ", "\n  ")
    # The parameters are what people look up, so they come before the notes on special cases.
    text, separator, notes = text.partition("\n\n**")
    return ((text + fields).rstrip() + separator + notes).strip()


if __name__ == "__main__":
    write()
