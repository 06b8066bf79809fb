"""``rdq-runner dlq export``: writes the envelopes of dead letters as JSON Lines."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from tempfile import mkstemp
from typing import IO

import click
import psycopg

from rdq_admin.cli.command import command
from rdq_admin.cli.dead_letters.left_out import mention_archive
from rdq_admin.cli.exits import CommandError, Exit
from rdq_admin.cli.flags import export_options
from rdq_admin.cli.output.progress import Progress
from rdq_admin.cli.output.results import Format, Output, counted, warn
from rdq_admin.cli.session import CommandSession, Row
from rdq_admin.operations import exports
from rdq_admin.operations.statements import Arguments


@command(None, "export")
@export_options
@click.option("--archived", is_flag=True, help="Export archived dead letters instead.")
@click.option(
    "--output",
    "path",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Write to this new file, which appears when it is complete.  [default: stdout]",
)
@click.option(
    "--allow-redacted",
    is_flag=True,
    help="Also export tasks that your role may not see whole. They cannot be imported.",
)
def export(
    session: CommandSession,
    output: Output,
    filter_: Arguments,
    archived: bool,
    path: Path | None,
    allow_redacted: bool,
) -> None:
    """Write dead letters with their history to a file.

    Each line is the envelope of one task, with its payload, and 'dlq import' reads them back.
    Archived dead letters need an export of their own.

    The export holds no long transaction, so it leaves out what dies or is redriven meanwhile. The
    file of --output is readable only by you. Without --output, an interrupted export ends within a
    line, which an import refuses.

    \b
    Example:
      rdq-runner dlq export --queue payments --output payments.jsonl
      rdq-runner dlq export --queue payments --archived | gzip > old.jsonl.gz
    """
    if path is None and (sys.stdout.isatty() or output.format is Format.JSON):
        raise click.UsageError("give --output FILE, or send the JSON Lines to a file or a pipe")
    filters = session.resolved(filter_)

    def read(after: str | None) -> list[Row]:
        rows = session.rows(exports.page(filters, archived, after))
        if not (allow_redacted or all(row["is_whole"] or row["too_large"] for row in rows)):
            hint = "Export them as an admin of their queues, or give --allow-redacted."
            raise CommandError(exports.NOT_WHOLE, hint=hint)
        return rows

    with _new_file(path) if path else nullcontext(sys.stdout.buffer) as file:
        if not archived:
            mention_archive(session, filters, "a second export with --archived gets those")
        if not (rows := read(None)):
            raise CommandError("no dead letter matches", Exit.NOTHING)
        done = not_whole = 0
        too_large: list[str] = []
        try:
            with Progress(rows[0]["matched"]) as progress:
                while rows:
                    too_large += [row["too_large"] for row in rows if row["too_large"]]
                    if kept := [row for row in rows if not row["too_large"]]:
                        file.write(exports.ENDING * bool(done) + exports.text(kept))
                        file.flush()
                    done += len(kept)
                    not_whole += sum(not row["is_whole"] for row in kept)
                    progress.update(done, "exported")
                    rows = read(rows[-1]["page"])
        except KeyboardInterrupt, psycopg.Error, CommandError:
            what = f"{path} was not written" if path else "the export is incomplete"
            click.echo(f"stopped: {what}", err=True)
            raise
        file.write(exports.ENDING * bool(done))
        file.flush()
    if not_whole:
        warn(f"{not_whole} of them cannot be imported, because your role may not see them whole")
    if done < (named := len(set(filters.get("task_ids", ())))) and not output.node:
        warn(f"only {done} of the {named} tasks that you named were exported")
    if path:
        output.answer({"exported": done}, session.now, f"{counted(done)} exported to {path}")
    if too_large:
        raise CommandError(
            exports.too_large(too_large),
            hint="The export has all the others. Before a purge, save these with"
            " 'rdq-runner dlq show ID --payload' and 'rdq-runner dlq history ID --jsonl'.",
        )


@contextmanager
def _new_file(path: Path) -> Iterator[IO[bytes]]:
    """Yield a file that only its owner can read, and give it its name once it is on disk."""
    if os.path.lexists(path):
        raise CommandError(f"{path} exists", hint="Choose another name, or delete that file.")
    try:
        descriptor, partial = mkstemp(".partial", f"{path.name}.", path.parent)
    except OSError as error:
        raise CommandError(f"{path} cannot be written: {error.strerror}") from error
    try:
        with os.fdopen(descriptor, "wb") as file:
            yield file
            os.fsync(descriptor)
        Path(partial).replace(path)
    finally:
        Path(partial).unlink(missing_ok=True)
