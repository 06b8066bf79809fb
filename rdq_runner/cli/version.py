"""The option ``--version`` of both commands."""

from collections.abc import Callable
from typing import Any

import click

from rdq_runner.database.version import REVISION


def version_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the option. Scripts may read the version as the third word, so the revision is last."""
    return click.version_option(
        package_name="rdq-runner",
        message=f"%(prog)s, version %(version)s (revision {REVISION})",
        help="Show the version of rdq and the revision of its schema, and exit.",
    )(command)
