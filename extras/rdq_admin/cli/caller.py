"""Who has called the command line: a shell, or Python code that goes on afterwards."""

import re
from collections.abc import Callable
from dataclasses import dataclass

import click
from click.core import ParameterSource

from rdq_runner.handlers import Handlers


@dataclass(frozen=True)
class Caller:
    """The object of click's context.

    :param owns_process: the process exists only for the command, which may tune it and end it.
    :param dsn: what the caller has put into ``RDQ_DSN``, with the means to renew it.
    :param program: what the user types in place of ``rdq-runner``.
    :param add_handlers: adds the caller's own handlers to those of ``--handlers``.
    :param is_test: the caller is an application's test. It reaches only `dsn` and what its own
        arguments name, because variables and the configuration file name the real databases.
    :param loader: a ``module:function`` that takes the value of ``--handlers`` in a new process,
        and returns those handlers with the caller's own.
    """

    owns_process: bool = False
    dsn: str | None = None
    program: str = "rdq-runner"
    add_handlers: Callable[[Handlers], object] | None = None
    is_test: bool = False
    loader: str | None = None

    def renewable(self, dsn: str) -> str:
        """Return the caller's connection string if this is its text, and otherwise `dsn`."""
        return self.dsn if self.dsn == dsn else dsn


def is_inherited_by_test(context: click.Context, parameter: click.Parameter) -> bool:
    """Whether the caller is a test that has not given this option itself."""
    source = context.get_parameter_source(str(parameter.name))
    return context.ensure_object(Caller).is_test and source is not ParameterSource.COMMANDLINE


def as_called(advice: str) -> str:
    """Return advice with commands that begin like this one, and so reach the same database."""
    context = click.get_current_context(silent=True)
    program = ((context and context.find_object(Caller)) or Caller()).program
    return re.sub(r"(?<![\w./-])rdq-runner(?= [a-z])", lambda _: program, advice)
