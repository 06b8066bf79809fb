"""The commands: their options, arguments and variables, the keys of the file, the exit statuses."""

import contextlib
import io
import os
import re
import tempfile
from datetime import timedelta
from pathlib import Path

import click

from rdq_admin.cli import main as rdq_runner
from rdq_admin.cli.exits import Exit
from rdq_server.command import main as rdq_server

# A type is known by what it accepts, so that it can be replaced by one that accepts more.
SAMPLES = (
    *("0", "1", "1000", "0.5", "10%", "never"),
    *("90s", "1h 30m", "3 days ago", "in 2h", "now", "2026-01-31", "2026-01-31T18:00:00Z"),
    *("01980000-0000-7000-8000-000000000000", "0123456789abcdef"),
    *("word", "name=4", '{"a": 1}', os.devnull),
)
TABLES = ("", "runner", "queues.q", "lanes.q.l", "endpoints.q.h", "access.r")


def facts(dsn):
    yield from describe("rdq-runner", rdq_runner)
    yield from describe("rdq-server", rdq_server)
    yield from (f"exit status {status.name}: is {status.value}" for status in Exit)
    for table in TABLES:
        yield from (f"rdq.toml [{table}] {key}: exists" for key in _known_keys(dsn, table))


def run(dsn, *words):
    """Run rdq-runner in this process, for speed. Return its status, stdout and stderr."""
    out, err = io.StringIO(), io.StringIO()
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
        try:
            rdq_runner([*words, "--dsn", dsn])
        except SystemExit as end:
            return int(end.code), out.getvalue(), err.getvalue()


def describe(name, command):
    yield f"{name}: exists"
    context = click.Context(command, **command.context_settings)
    for variable in re.findall(r"RDQ_\w+", command.help or ""):
        yield f"{name}: variable {variable}"
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    for parameter in command.params:
        if parameter in arguments:
            spellings = [f"argument {arguments.index(parameter) + 1}"]
        else:
            spellings = [*parameter.opts, *parameter.secondary_opts]
        if parameter.required:
            yield f"{name}: requires {max(spellings, key=len)}"
        for claim in _parameter(parameter, context):
            yield from (f"{name} {spelling}: {claim}" for spelling in spellings)
    for word, inner in getattr(command, "commands", {}).items():
        yield from describe(f"{name} {word}", inner)


def _parameter(parameter, context):
    if parameter.envvar:
        variables = [parameter.envvar] if isinstance(parameter.envvar, str) else parameter.envvar
        yield from (f"variable {variable}" for variable in variables)
    elif context.auto_envvar_prefix and parameter.expose_value:
        yield f"variable {context.auto_envvar_prefix}_{parameter.name.upper()}"
    if parameter.multiple or parameter.nargs == -1:
        yield "is repeatable"
    if getattr(parameter, "is_flag", False):
        yield "is a flag" + ", on by default" * (parameter.default is True)
        return
    if isinstance(parameter.default, str | int | float) and parameter.default != "":
        yield f"default {_default(parameter, context)}"
    accepted = [sample for sample in SAMPLES if _accepts(parameter, sample, context)]
    if len(accepted) == len(SAMPLES):
        accepted = ["anything"]
    for value in (*accepted, *getattr(parameter.type, "choices", ())):
        yield f"accepts {value}"


def _default(parameter, context):
    """Spell 30, 30.0 and "30s" alike."""
    value = parameter.type.convert(parameter.default, parameter, context)
    if isinstance(value, timedelta):
        value = value.total_seconds()
    return f"{value:g}" if isinstance(value, int | float) else parameter.default


def _accepts(parameter, text, context):
    try:
        parameter.type.convert(text, parameter, context)
    except click.BadParameter:
        return False
    return True


def _known_keys(dsn, table):
    """The refusal of a key that is like no other lists those that are known."""
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "rdq.toml")
        key = f"{table}.zzzzzz".lstrip(".")
        file.write_text(f'queues.q.max_attempts = 1\n{key} = ["*"]', encoding="utf-8")
        _, _, refusal = run(dsn, "apply", "--dry-run", "--config", str(file))
    known = re.search(r"the known keys are ([\w, ]+)", refusal)
    assert known, refusal
    return known[1].split(", ")
