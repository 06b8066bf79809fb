"""Options that can also be set by an environment variable, or in the configuration file.

A flag takes precedence over a variable, a variable over the file, and the file over the default.
The keys of the file's table ``[runner]`` are the options of ``rdq-runner run`` with underscores
instead of hyphens. Their values are parsed like those of the flags.
"""

import os
from collections.abc import Callable, Iterable
from difflib import get_close_matches
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from rdq_admin.cli.caller import Caller, is_inherited_by_test
from rdq_admin.cli.configuration.config_file import (
    QUOTES,
    Configuration,
    ConfigurationError,
    Value,
    has_password,
    load,
    unknown_key,
)
from rdq_runner.database import conninfo

# How similar to one of rdq's variables another one must be to count as misspelt, from 0 to 1.
_SIMILARITY: Final = 0.8
_PASSWORD_COMMAND: Final = "rdq.password_command"
CONFIGURATION: Final = "rdq.configuration"
"""Where the ``meta`` of click's context has the file of ``--config``."""


def option[F: Callable[..., Any]](
    flag: str, variable: str, *, param: str | None = None, **attributes: Any
) -> Callable[[F], F]:
    """Make an option that can also be set by an environment variable.

    :param param: the name of the function's parameter and of the key in the file, if it differs
        from the flag.
    """
    names = [flag] if param is None else [flag, param]
    return click.option(*names, envvar=variable, show_envvar=True, **attributes)


def connection_options[F: Callable[..., Any]](command: F) -> F:
    """Add ``--dsn``, ``--password-command`` and ``--config`` to a command."""
    command = option(
        "--dsn",
        "RDQ_DSN",
        default="",
        callback=_check_dsn,
        help="Connection string or URI of the database. Missing parts come from PGHOST, PGUSER"
        " and so on.",
    )(command)
    command = option(
        "--password-command",
        "RDQ_PASSWORD_COMMAND",
        is_eager=True,
        expose_value=False,
        callback=lambda context, _, text: context.meta.update({_PASSWORD_COMMAND: text}),
        help="Shell command that prints the password. It runs before each connect.",
    )(command)
    return option(
        "--config",
        "RDQ_CONFIG",
        type=click.Path(dir_okay=False, path_type=Path),
        is_eager=True,
        expose_value=False,
        callback=_take_defaults,
        help="Configuration file in TOML.",
    )(command)


def queue_and_bound(text: str) -> tuple[str, int | None]:
    """Read a queue, and optionally how many of its tasks may run at once: ``payments=4``.

    :raises click.BadParameter: if the number is not a positive integer.
    """
    queue, given, bound = text.partition("=")
    if not given:
        return queue, None
    if not (bound.isascii() and bound.isdecimal() and int(bound) > 0):
        raise click.BadParameter(f"{text!r}: expected a number of at least 1, as in payments=4")
    return queue, int(bound)


def warn_of_misspelt_variables(commands: Iterable[click.Command]) -> None:
    """Warn of environment variables whose names are similar to those of rdq's options."""
    ours = {name for name in os.environ if name.startswith("RDQ_")}
    ours -= {name for name in ours if name.startswith("RDQ_TEST_")}  # those of rdq_runner.testing
    known: set[str] = set()
    for command in commands:
        known |= {str(parameter.envvar) for parameter in command.params if parameter.envvar}
        if ours <= known:
            return  # without a look at the other commands, which would have to be imported
    for name in sorted(ours - known):
        for similar in get_close_matches(name, known, n=1, cutoff=_SIMILARITY):
            click.echo(f"warning: {name} has no effect; did you mean {similar}?", err=True)


def checked_dsn(context: click.Context, parameter: click.Parameter, dsn: str) -> str:
    """Refuse a malformed connection string without showing it, and warn of a password in it."""
    try:
        secret = has_password(dsn)
    except ConfigurationError as error:
        raise click.BadParameter(str(error)) from None
    if secret and context.get_parameter_source(str(parameter.name)) is ParameterSource.COMMANDLINE:
        click.echo(
            f"warning: {parameter.opts[0]} contains a password, which every user of this machine"
            f" can see; use {parameter.envvar}, PGPASSWORD, a password file or a service instead",
            err=True,
        )
    return dsn


def checked_proxy(
    context: click.Context, parameter: click.Parameter, url: str | None
) -> str | None:
    """Treat a proxy's password like the database's: warn of it in a flag, refuse it in the file."""
    if url and "@" in url:
        source = context.get_parameter_source(str(parameter.name))
        advice = f"use {parameter.envvar} instead"
        if source is ParameterSource.DEFAULT_MAP:
            problem = f"this file must not contain a password; {advice}"
            keys = ("runner", str(parameter.name))
            raise click.ClickException(context.meta[CONFIGURATION].error(keys, problem))
        if source is ParameterSource.COMMANDLINE:
            click.echo(
                f"warning: {parameter.opts[0]} contains a password, which every user of this"
                f" machine can see; {advice}",
                err=True,
            )
    return url


def _check_dsn(context: click.Context, parameter: click.Parameter, dsn: str) -> str:
    caller = context.ensure_object(Caller)
    if caller.dsn is None and is_inherited_by_test(context, parameter):
        raise click.ClickException(
            "this test has no test database in PostgreSQL, and rdq leaves the real one alone. Use"
            " a TransactionTestCase whose 'databases' include rdq's, or pytest's mark django_db,"
            " or name a database with --dsn"
        )
    dsn = caller.renewable(checked_dsn(context, parameter, dsn))
    command = context.meta.get(_PASSWORD_COMMAND)
    return conninfo.with_password_from(command, dsn) if command else dsn


def _take_defaults(context: click.Context, parameter: click.Parameter, path: Path | None) -> None:
    """Use the values of the file as defaults of the command's options."""
    if path is None:
        return
    try:
        configuration = load(path)
        defaults = _runner_defaults(context, configuration)
    except ConfigurationError as error:
        raise click.ClickException(str(error)) from error
    context.default_map = {**defaults, "dsn": configuration.dsn or ""}
    context.meta[CONFIGURATION] = configuration


def _runner_defaults(context: click.Context, configuration: Configuration) -> dict[str, Any]:
    root = context.find_root().command
    assert isinstance(root, click.Group)
    options = {
        str(option.name): option
        for option in root.commands["run"].params
        if option.name not in ("dsn", "config")
    }
    defaults, problems = {}, []
    for name, value in configuration.runner.items():
        try:
            if name not in options:
                raise click.BadParameter(unknown_key(name, options))
            defaults[name] = arguments = _as_arguments(options[name], value)
            options[name].type_cast_value(context, arguments)
        except click.BadParameter as error:
            problems.append(configuration.error(("runner", name), error.message))
    if problems:
        raise ConfigurationError("\n".join(problems))
    # A parameter may have the name of a setting without being it, like the node of "cluster drain".
    namesakes = {
        each.name
        for each in context.command.params
        if each.name in options and each.envvar != options[each.name].envvar
    }
    return {name: value for name, value in defaults.items() if name not in namesakes}


def _as_arguments(option: click.Parameter, value: Value) -> str | list[str]:
    """Write a value of the file as the flag would take it on the command line."""
    match value:
        case dict() if option.name == "queues":
            if any(isinstance(bound, dict) for bound in value.values()):
                raise click.BadParameter(f"expected a number for each queue; {QUOTES}")
            return [f"{queue}={_as_argument(bound)}" for queue, bound in value.items()]
        case list() if getattr(option, "multiple", False):
            return [_as_argument(item) for item in value]
        case _ if getattr(option, "multiple", False):
            raise click.BadParameter("expected a list")
    return _as_argument(value)


def _as_argument(value: Value) -> str:
    match value:
        case dict() | list():
            raise click.BadParameter("expected a single value")
        case bool():
            return str(value).lower()
    return str(value)
