"""``rdq-runner task search``: reads the pages of ``rdq.search``, and says what it has not read."""

import json
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote

import click

from rdq_admin.cli.command import command
from rdq_admin.cli.exits import Exit
from rdq_admin.cli.operate.statuses import Status
from rdq_admin.cli.options import limit_option
from rdq_admin.cli.output.progress import Progress
from rdq_admin.cli.output.results import Output, counted, say
from rdq_admin.cli.output.tables import console, is_screen
from rdq_admin.cli.redaction import is_news, say_redacted
from rdq_admin.cli.session import CommandSession, Row
from rdq_admin.operations.statements import query
from rdq_admin.operations.wording.hits import leaves_only_look_alikes, matched
from rdq_runner.text.terminal import visible

_MOST_HITS: Final = 10000
_COUNTS: Final = ("tasks_read", "payloads_read", "payloads_cut")
_COLUMNS: Final = ("kind", "id", "queue", "found_in", "summary")
_ON_SCREEN: Final = ("kind", "id", "match", "status", "queue", "found_in", "summary")
# A summary quotes this many characters of an error.
_QUOTED: Final = 200


@dataclass
class Search:
    """The pages of a search so far, as one.

    :param total: has the columns of ``rdq.search`` except ``hits``.
    """

    total: Row = field(default_factory=lambda: dict.fromkeys(_COUNTS, 0) | {"read_until": None})
    pages: int = 0
    _hits: dict[object, Row] = field(default_factory=dict)

    def read(
        self, page: Callable[..., Row], limit: int | None = None, after: str | None = None
    ) -> None:
        """Add ``page(max_rows=, after=)`` until all is read, or there are `limit` hits."""
        with ExitStack() as stack:
            progress = None
            while left := _MOST_HITS if limit is None else max(limit - len(self._hits), 0):
                self._add(page(max_rows=left, after=after))
                if (after := self.total["page"]) is None:
                    return
                if limit is None or len(self._hits) < limit:
                    progress = progress or stack.enter_context(Progress(None, passing=True))
                    found = counted(len(self._hits), "hit")
                    progress.update(self.total["tasks_read"], f"tasks read so far, with {found}")

    @property
    def hits(self) -> list[Row]:
        """The hits of all pages, with those that do not carry the term last, as in one page."""
        return sorted(self._hits.values(), key=lambda hit: hit.get("carries") is False)

    def gaps(self) -> Iterator[str]:
        """Yield a sentence for each way in which the payloads of the tasks were not read."""
        if unread := self.total["tasks_read"] - self.total["payloads_read"]:
            yield (
                f"the payloads of {counted(unread, 'task')} were not read; that needs a role"
                " that is an inspector of their queues"
            )
        if cut := self.total["payloads_cut"]:
            yield f"of {counted(cut, 'long payload')}, only the beginning was read"

    def _add(self, page: Row) -> None:
        # With --status, a task can move to a later page while the search runs.
        self._hits |= {_key(hit): hit for hit in page["hits"]}
        self.total = {name: self.total[name] + page[name] for name in _COUNTS} | {
            "read_until": page["read_until"] or self.total["read_until"],
            "page": page["page"],
        }
        self.pages += 1


def _key(hit: Row) -> object:
    return hit["kind"], hit["id"], hit["queue"]


@command(None, "search")
@click.argument("term")
@click.option("--queue", metavar="TEXT", help="Queue name.")
@click.option(
    "--status",
    type=Status(["PENDING", "IN_FLIGHT", "SUCCEEDED", "DEAD", "ALL"]),
    help="Read only these tasks; 'waiting' and 'running' work too. All but DEAD and ALL need"
    " --queue.",
)
@limit_option(most=_MOST_HITS)
@click.option("--after", metavar="PAGE", help="Continue a search: the value of its 'page'.")
def search(
    session: CommandSession,
    output: Output,
    term: str,
    queue: str | None,
    status: str | None,
    limit: int,
    after: str | None,
) -> Exit | None:
    """Find tasks by an id, a key, a header or any text.

    It reads the payloads and errors of tasks of every status, and the archive. Those that have TERM
    as a whole value come first, and then the newest. TERM is text, never a pattern, and upper and
    lower case differ, except in an address.

    A terminal also shows the text that matched. Other output ends up in logs, so it names only the
    field, and TERM is masked in the summaries.

    \b
    Example:
      rdq-runner task search 4711 --queue payments
    """
    status = None if status == "ALL" else status
    if status not in (None, "DEAD") and queue is None:
        raise click.UsageError(f"--status {status} needs --queue; leave it out to read all tasks")

    def page(**place: object) -> Row:
        return session.row(query("search", term=term, queue=queue, status=status or "ALL", **place))

    # Ctrl-C can leave the connection in any state, so nothing is asked after it.
    found, ended, now = Search(), None, session.now
    is_redacted = is_news(session, output, queue)
    try:
        found.read(page, limit, after)
    except KeyboardInterrupt:
        if not found.pages:
            raise
        ended = Exit.INTERRUPTED
    on_screen = is_screen(console())
    hits = [
        hit
        if on_screen or not hit.get("summary")
        else hit | {"summary": masked(hit["summary"], [term])}
        for hit in found.hits
    ]
    hits = [_with_match(hit, term, has_text=on_screen and output.is_table) for hit in hits]
    if output.is_table:
        # In a pipe, the columns keep their places.
        is_plain = on_screen and not output.node and all(hit["kind"] == "task" for hit in hits)
        # The rows of several nodes are sorted by "at".
        rows = [
            hit
            | {"summary": hit.get("summary")}
            | ({"at": hit.get("created_at")} if output.node else {})
            for hit in hits
        ]
        output.table(rows, _ON_SCREEN[is_plain:] if on_screen else _COLUMNS, now)
        say(
            "tasks read: {tasks_read}; payloads read: {payloads_read}".format_map(found.total),
            output.node,
        )
    else:
        output.record({"hits": hits, **found.total}, now)
    for gap in found.gaps():
        say(gap, output.node)
    if is_redacted:
        say_redacted(is_sought=True)
    if status:
        say(f"only {status} tasks were read; to read all, leave out --status", output.node)
    if after:
        say("only what follows --after was read; to read all, leave it out")
    left = "not all tasks were read"
    if leaves_only_look_alikes(found.total["page"]):
        left = "any further hits only look like the term"
    if found.total["page"] and output.node:
        say(f"{left}; to search further, raise --limit", output.node)
    elif found.total["page"]:
        go_on = f"--after '{visible(found.total['page'])}'"
        click.echo(f"{left}; to search further, add\n{go_on}", err=True)
    elif output.is_table and not (hits or ended):
        say(session.call("retention_summary", queue=queue) or "you may see no queue", output.node)
    return ended


def _with_match(hit: Row, term: str, *, has_text: bool) -> Row:
    """Replace the ``matches`` of a hit by the field of the first, and perhaps by its text."""
    rest = {name: hit[name] for name in hit if name != "matches"}
    first = next(iter(hit.get("matches", ())), None)
    if not has_text:
        return rest | (
            {"field": masked(first["field"], [term])} if first and first["field"] else {}
        )
    return rest | {"match": first and matched(first, term)}


def masked(text: str, terms: Sequence[str]) -> str:
    """Return a text without the terms, also as JSON and URLs spell them, or cut off at its end."""
    spellings = {
        spelling
        for term in terms
        for spelling in (term, " ".join(term.split()), json.dumps(term)[1:-1], quote(term, safe=""))
    }
    patterns = [re.escape(each) for each in sorted(spellings, key=len, reverse=True) if each]
    if len(text) >= _QUOTED:
        patterns += [
            f"{re.escape(each[:end])}$" for each in spellings for end in range(3, len(each))
        ]
    return re.sub("|".join(patterns), "[term]", text, flags=re.IGNORECASE) if patterns else text
