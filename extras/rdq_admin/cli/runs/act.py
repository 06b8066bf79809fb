"""Acts on many tasks: preview, ask, start, follow.

The start is held to the preview. The database refuses it if more match than were shown, as when a
death was committed late, and a new preview follows. It also refuses if somebody else has started on
the same tasks; that ends the command.
"""

from dataclasses import replace
from typing import Final

import click
import psycopg

from rdq_admin.cli.command import on_terminal
from rdq_admin.cli.exits import Exit
from rdq_admin.cli.output.results import Output, counted
from rdq_admin.cli.runs import released
from rdq_admin.cli.runs.previews import question, show_preview
from rdq_admin.cli.runs.released import Form
from rdq_admin.cli.runs.request import Request
from rdq_admin.cli.runs.watch import carry_out, offer, summary, warn_of_holds, watch
from rdq_admin.cli.session import CommandSession, Row
from rdq_admin.operations import runs
from rdq_admin.operations.wording.runs import by_reason

_MOST_PREVIEWS: Final = 5


def act(session: CommandSession, output: Output, request: Request, form: Form = "batches") -> Exit:
    """Show what a request would do, ask, start its run, and follow that.

    :param form: the keys that programs expect of this command, unless it has ``--ids-from``.
    """
    request.check_selection()
    form = form if request.listed is None else "ids"
    request = _completed(session, request)
    dry_run = request.confirmation.dry_run
    for _ in range(_MOST_PREVIEWS):
        preview = _preview(session, request)
        if output.is_table or not dry_run:
            show_preview(session, output, request, preview, err=not dry_run)
        is_result = dry_run or (not preview["matched"] and released.tells_nothing(request, form))
        if is_result and not output.is_table:
            output.record(
                preview | released.of_preview(session, request, form, preview), session.now
            )
        if not preview["matched"]:
            return Exit.NOTHING
        if dry_run:
            return Exit.WOULD_CHANGE
        if not request.confirmation.ask(question(request, preview)):
            return Exit.REFUSED
        try:
            run = _start(session, request, preview)
        except KeyboardInterrupt:
            click.echo(f"the {request.verb} may have started: see 'rdq-runner runs list'", err=True)
            raise
        except psycopg.Error as error:
            if (error.sqlstate, error.diag.column_name) != ("RD004", "seen_count"):
                raise
            click.echo(error.diag.message_primary, err=True)
        else:
            return _follow(session, output, request, form, preview, run)
    return Exit.REFUSED


def _completed(session: CommandSession, request: Request) -> Request:
    """Return the request with absolute times, and with the defaults of the command line."""
    filters: Row = {"states": [*request.default_states]} if request.default_states else {}
    # SQL refuses an empty filter, which may be a mistake; check_selection has seen to that.
    filters |= {"until": "infinity"} if request.listed is None else {}
    filters |= session.resolved(request.filters)
    options = dict(request.options)
    if request.verb == "redrive":
        asks = not request.confirmation.yes and on_terminal()
        is_slow = asks or "patch" in options or request.listed is not None
        options.setdefault("slow_start", is_slow and not request.released)
    return replace(request, filters=filters, options=options)


def _preview(session: CommandSession, request: Request) -> Row:
    preview = session.row(
        runs.preview(request.verb, request.filters | request.options, request.listed)
    )
    return preview | released.checked(session, request)


def _start(session: CommandSession, request: Request, preview: Row) -> Row:
    seen = {"seen_at": preview["seen_at"], "seen_count": preview["matched"]}
    given = request.filters | request.options | seen | {"reason": request.confirmation.reason}
    statement = released.start(request, given) or runs.start(
        request.verb, given, request.listed, request.batch
    )
    return session.row(runs.status(session.row(statement)["run_id"]))


def _follow(
    session: CommandSession, output: Output, request: Request, form: Form, preview: Row, run: Row
) -> Exit:
    if not request.background:
        run = carry_out(session, run, request.interval, request.batch)
    if request.watching:
        return watch(session, output, run, request.interval)
    result = released.of_result(session, request, form, preview, run)
    if form == "redrive" or run["remaining"] or (run["verb"] == "redrive" and form == "ids"):
        output.answer(result, session.now, *summary(run, session.now))
    elif form == "retries":
        skipped = [f"skipped: {by_reason(run['skipped_why'])}"] if run["skipped"] else []
        output.answer(result, session.now, f"{counted(run['done'], 'task')} made due", *skipped)
    else:
        output.record(result, session.now)
    if form == "retries":
        warn_of_holds(result.get("held", {}))
    if not run["is_over"]:
        offer(run, "watch")
    elif "resume" in run["controls"]:
        offer(run, "resume", "continue it")
    return released.exit_status(form, run)
