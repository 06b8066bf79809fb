"""Shows how far a long command has come: a bar in a terminal, otherwise a line for each change."""

import time
from typing import Final, Self

import click

from rdq_admin.cli.output.tables import console, is_screen
from rdq_runner.text.terminal import visible

_SPARSE_SECONDS: Final = 10


class Progress:
    """Progress towards a total, which may be unknown, printed to stderr.

    :param passing: it is no part of the result, so the bar goes at the end, and lines are sparse.
    """

    def __init__(self, total: int | None, *, passing: bool = False) -> None:
        from rich.live import Live
        from rich.progress import BarColumn, MofNCompleteColumn, TimeElapsedColumn
        from rich.progress import Progress as Bar

        self._total = total
        self._shown: tuple[int, str] | None = None
        self._pause = _SPARSE_SECONDS if passing else 0
        self._quiet_until = 0.0
        screen = console(err=True)
        self._is_screen = is_screen(screen)
        self._live = Live(console=screen, auto_refresh=False, transient=passing)
        self._bar = Bar(BarColumn(), MofNCompleteColumn(), TimeElapsedColumn(), console=screen)
        self._task = self._bar.add_task("", total=total)

    def __enter__(self) -> Self:
        if self._is_screen:
            self._live.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._live.stop()

    def update(self, done: int, description: str) -> None:
        """Show how much is done, and a few words about it. Without words, a pipe gets no line."""
        from rich.console import Group

        description = visible(description)
        is_news = description and (done, description) != self._shown
        if self._is_screen:
            self._bar.update(self._task, completed=done)
            # The words have a line of their own, because they would leave no room for the bar.
            self._live.update(Group(self._bar, description), refresh=True)
        elif is_news and time.monotonic() >= self._quiet_until:
            self._quiet_until = time.monotonic() + self._pause
            of_total = "" if self._total is None else f" of {self._total}"
            click.echo(f"{done}{of_total}: {description}", err=True)
        self._shown = (done, description)
