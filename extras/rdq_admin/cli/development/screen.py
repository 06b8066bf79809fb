"""What ``rdq-runner dev`` shows: how each attempt ended, and what to type next."""

import logging
import textwrap
import time
import traceback
from collections.abc import Mapping, Sequence
from typing import Any, Final

import click

from rdq_admin.operations.wording.stacks import without_runner
from rdq_runner.handlers import HandlersError
from rdq_runner.text.logs import LOGGER, LogThrottle
from rdq_runner.text.terminal import visible

_INDENT: Final = "  "
# A task that polls quickly is shown only this often, or it would push failures off the screen.
_SNOOZE_SECONDS: Final = 5.0


def note(text: str, colour: str | None = None) -> None:
    """Show one event, after the time of day."""
    moment = click.style(time.strftime("%H:%M:%S"), dim=True)
    click.echo(f"{moment} {click.style(visible(text), fg=colour)}")


def prompt(handlers: Sequence[str], queues: Sequence[str], program: str = "rdq-runner") -> None:
    """Show which handlers are loaded, and commands that can be pasted."""
    handler, queue = next(iter(handlers), "handler"), next(iter(queues), "default")
    note(textwrap.shorten(f"handlers loaded: {', '.join(handlers) or 'none'}", 70), "cyan")
    _details(
        f"submit   {program} submit {queue} {handler} '{{}}'\n"
        f"look     {program} dlq list\n"
        f"redrive  {program} dlq redrive --queue {queue}"
    )


def crash(error: Exception) -> None:
    """Show why the runner cannot work, without the frames that only import the handlers."""
    frames = error.__traceback__
    while frames and str(frames.tb_frame.f_globals.get("__package__")).startswith(
        ("rdq_runner", "rdq_admin", "importlib")
    ):
        frames = frames.tb_next
    lines = traceback.format_exception(type(error), error, frames)
    _details(str(error) if isinstance(error, HandlersError) else "".join(lines))


def stack(text: str, *, err: bool = False) -> None:
    """Show the stack of a failure, from the handler on."""
    _details(without_runner(text), err=err)


def show_attempts() -> None:
    """Show the ends of attempts and the runner's warnings, instead of its usual log."""
    LOGGER.handlers = [_Events()]
    LOGGER.setLevel(logging.INFO)
    LOGGER.propagate = LOGGER.disabled = False


class _Events(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self._last_stack: str | None = None
        self._snoozes = LogThrottle(_SNOOZE_SECONDS)

    def emit(self, record: logging.LogRecord) -> None:
        fields = getattr(record, "rdq_fields", {})
        try:
            if record.msg == "attempt failed":
                self._failed(fields)
            elif record.msg == "attempt snoozed":
                self._snoozed(fields)
            elif record.levelno >= logging.WARNING:
                note(record.getMessage(), "yellow")  # the message has the fields
            elif record.msg == "attempt ended":
                _ended(fields)
        except OSError:  # the terminal is gone, but outcomes still have to be reported
            self.handleError(record)

    def _failed(self, fields: Mapping[str, Any]) -> None:
        text = fields.get("stack") or "{error_type}: {message}".format_map(fields)
        failed = "{queue}/{handler}: attempt {attempt} failed".format_map(fields)
        if text == self._last_stack:
            note(f"{failed} with the same error", "red")
        else:
            note(failed, "red")
            stack(f"task {fields['task']}\n{text}")
        self._last_stack = text

    def _snoozed(self, fields: Mapping[str, Any]) -> None:
        if self._snoozes.allows(fields["task"]):
            text = "{queue}/{handler}: attempt {attempt} snoozed for {delay:.8g} s".format_map(
                fields
            )
            note(f"{text} ({reason})" if (reason := fields.get("reason")) else text, "cyan")


def _ended(fields: Mapping[str, Any]) -> None:
    name = "{queue}/{handler}".format_map(fields)
    match fields:
        case {"outcome": "SUCCEEDED", "attempt": attempt, "seconds": seconds}:
            note(f"{name}: attempt {attempt} succeeded in {seconds:.3f} s", "green")
        case {"outcome": "RELEASED", "reason": "snoozed"}:
            # The snooze itself has been shown, with the handler's reason.
            if reason := fields.get("dead_reason"):
                note(f"{name}: it may wait no longer, and is now a dead letter ({reason})", "red")
        case {"outcome": "RELEASED", "reason": reason}:
            note(f"{name}: handed back ({reason})", "yellow")
        case {"dead_reason": reason}:
            note(f"{name}: now a dead letter ({reason})", "red")
        case {"error_class": error_class, "next_attempt_at": at}:
            seconds = max(at.timestamp() - time.time(), 0)
            note(f"{name}: retry in {seconds:.0f} s ({error_class})", "yellow")


def _details(text: str, *, err: bool = False) -> None:
    click.echo(textwrap.indent(visible(text.rstrip(), keep="\n"), _INDENT), err=err)
