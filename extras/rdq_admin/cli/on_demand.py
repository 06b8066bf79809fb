"""Imports each command when it is needed, so that ``rdq-runner dlq list`` starts fast."""

from collections import UserDict
from pkgutil import resolve_name

import click


class OnDemand(UserDict[str, click.Command]):
    """The commands of a group by their names.

    :param places: where commands are, as in ``run="rdq_admin.cli.run:run"``.
    """

    def __init__(self, **places: str) -> None:
        super().__init__()
        self.data: dict[str, click.Command | str] = {**places}  # type: ignore[assignment]

    def __getitem__(self, name: str) -> click.Command:
        command = self.data[name]
        return resolve_name(command) if isinstance(command, str) else command
