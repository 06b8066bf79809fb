"""``rdq-runner dlq import``: stores the tasks of a file of envelopes."""

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import click
import psycopg

from rdq_admin.cli.command import command
from rdq_admin.cli.exits import CommandError, Exit
from rdq_admin.cli.hints import with_commands
from rdq_admin.cli.options import reason_option
from rdq_admin.cli.output.progress import Progress
from rdq_admin.cli.output.results import Output, counted
from rdq_admin.cli.session import CommandSession
from rdq_admin.operations.parsing import exponents, files
from rdq_admin.operations.statements import Arguments

_BATCH_LINES: Final = 500
_BATCH_CHARACTERS: Final = 4_000_000
# PostgreSQL's jsonb holds 256 MiB.
_LINE_CHARACTERS: Final = 250_000_000

Line = tuple[int, str]


@command(None, "import", changes=True, one_node=True)
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@click.option(
    "--allow-pending", is_flag=True, help="Also import tasks that are PENDING. They will run."
)
@reason_option
def import_(
    session: CommandSession, output: Output, file: str, allow_pending: bool, reason: str | None
) -> None:
    """Read dead letters with their history from a file.

    FILE is what 'dlq export' has written, perhaps gzipped; - is stdin. Nothing runs because of an
    import. Tasks whose ids exist stay as they are, so you can repeat it.

    It needs the capability admin, and the queues must exist. It keeps ids, times, causes, lanes,
    redrive counts, the archived state and origins. The audit is not part of an envelope, so 'dlq
    revert' cannot undo an earlier edit.

    At a bad line it stops, names the line, and has imported all lines before it. A line may have
    250 million characters. The exponents of its numbers may add up to a million, because PostgreSQL
    writes 1e100000 with all its digits.

    \b
    Example:
      rdq-runner dlq import payments.jsonl --reason 'to reproduce it'
    """
    run = _Import(session, {"allow_pending": allow_pending or None, "reason": reason})
    try:
        with Progress(_count(file)) as progress:
            for batch in _batches(_envelopes(file)):
                run.store(batch)
                progress.update(run.outcomes.total(), "imported or already known")
    except KeyboardInterrupt, psycopg.Error, CommandError:
        if run.last_line:
            click.echo(f"stopped after line {run.last_line}: {run.summary()}", err=True)
            click.echo("to go on, repeat the command; it skips what is known", err=True)
        else:
            click.echo("stopped: nothing was imported", err=True)
        raise
    if not run.last_line:
        raise CommandError(f"{file} is empty", Exit.NOTHING)
    counts = {"imported": run.outcomes["new"], "known": run.outcomes["known"]}
    output.answer(counts, session.now, run.summary())


@dataclass
class _Import:
    """Stores lines in their order, and knows how far it has come."""

    session: CommandSession
    options: Arguments
    outcomes: Counter[str] = field(default_factory=Counter)
    last_line: int = 0

    def store(self, batch: list[Line]) -> None:
        """Store a batch in one transaction, or if a line is refused, the lines before that."""
        # As text, because Python would round the numbers in the details of failures.
        envelopes = f"[{','.join(text for _, text in batch)}]"
        try:
            rows = self.session.query("import_tasks", envelopes=envelopes, **self.options)
        except psycopg.Error as error:
            state = error.sqlstate or ""
            if not state.startswith(("22", "54", "RD")) or state == "RD010":
                raise
            if len(batch) == 1:
                message = str(error.diag.message_primary).removeprefix("envelopes[0]: ")
                hint = with_commands(error.diag.message_hint or "")
                if state in ("22P02", "22P05"):
                    hint = r"PostgreSQL's JSON has no \u0000, unpaired surrogates, NaN or Infinity."
                raise CommandError(f"line {batch[0][0]}: {message}", hint=hint) from error
            # Halving also finds a line that PostgreSQL's parser refuses, which rdq cannot name.
            self.store(batch[: len(batch) // 2])
            self.store(batch[len(batch) // 2 :])
        else:
            self.outcomes.update(row["outcome"] for row in rows)
            self.last_line = batch[-1][0]

    def summary(self) -> str:
        new, known = self.outcomes["new"], self.outcomes["known"]
        return f"{counted(new, 'task')} imported, {known} already known"


def _lines(file: str) -> Iterator[Line]:
    try:
        with click.open_file(file, "rb") as opened:
            yield from files.lines(opened, _LINE_CHARACTERS)
    except (ValueError, OSError) as error:
        raise CommandError(f"{file}: {getattr(error, 'strerror', None) or error}") from error


def _count(file: str) -> int | None:
    """Return the number of lines, if the file can be read twice and to its end."""
    with suppress(CommandError, OSError):
        if file != "-" and Path(file).is_file():
            return sum(1 for _ in _lines(file))
    return None


def _envelopes(file: str) -> Iterator[tuple[Line, int]]:
    """Yield each line with about the number of characters that it has in PostgreSQL."""
    for number, text in _lines(file):
        try:
            value, digits = exponents.measured(text)
        except RecursionError:
            raise CommandError(f"line {number}: the JSON is nested too deeply") from None
        except json.JSONDecodeError as error:
            if text.startswith("{") and not text.endswith("\n"):
                hint = "The export was interrupted, or the file was not copied whole."
                raise CommandError(f"line {number}: the file ends within it", hint=hint) from None
            if text.strip() not in ("{", "["):
                problem = f"{error.msg.removesuffix(' at')} at character {error.pos + 1}"
                raise CommandError(f"line {number}: it is not JSON: {problem}") from None
            value, digits = None, 0
        if not isinstance(value, dict):
            hint = "Each line must be one envelope. Convert other JSON with jq -c . or jq -c '.[]'."
            raise CommandError(f"line {number}: it is not a whole JSON object", hint=hint)
        if value.keys() == {"error"}:  # the last words of a download from the console
            raise CommandError(f"line {number}: {str(value['error'])[:300]}")
        if digits > exponents.MOST_DIGITS:
            hint = "Write them as strings. An export has no exponents."
            raise CommandError(f"line {number}: it has {exponents.TOO_LARGE}", hint=hint)
        yield (number, text), len(text) + digits


def _batches(lines: Iterator[tuple[Line, int]]) -> Iterator[list[Line]]:
    """Yield lines in batches. Those before a bad line are yielded before its error is raised."""
    batch: list[Line] = []
    size = 0
    try:
        for line, characters in lines:
            batch.append(line)
            size += characters
            if len(batch) == _BATCH_LINES or size > _BATCH_CHARACTERS:
                yield batch
                batch, size = [], 0
    except CommandError:
        if batch:
            yield batch
        raise
    if batch:
        yield batch
