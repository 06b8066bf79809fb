"""The option ``--version`` of both commands."""

import os
from collections.abc import Callable
from typing import Any

import click

from rdq_runner.database.version import REVISION


def version_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the option. Only a terminal gets the revision, because scripts read the last word."""
    revision = f" (revision {REVISION})" if os.isatty(1) else ""
    return click.version_option(
        package_name="rdq-runner",
        message=f"%(prog)s, version %(version)s{revision}",
        help="Show the version of rdq and the revision of its schema, and exit.",
    )(command)
