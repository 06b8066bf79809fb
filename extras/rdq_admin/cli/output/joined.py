"""The results of several nodes as one: a table with the column ``node``, or one JSON array."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

import click

from rdq_admin.cli.all_nodes import Tour
from rdq_admin.cli.output.json_text import json_text
from rdq_admin.cli.output.results import Format, Output
from rdq_admin.cli.session import Row

if TYPE_CHECKING:
    from rich.text import Text

_NEWEST_FIRST: Final = ("dead_at", "bucket_at", "began_at", "at")
_ADDED: Final = frozenset({"count", "other_messages", "other_lanes", "sampled"})


@dataclass
class Joined:
    """What the nodes have returned so far.

    :param by_cause: add up the rows of one cause, as for ``dlq groups``.
    """

    output: Output
    by_cause: bool
    rows: list[Row] = field(default_factory=list)
    table: tuple[Sequence[str], datetime] | None = None
    cut: list[str] = field(default_factory=list)

    def of(self, node: str) -> Output:
        """Return the output for the command on one node."""
        return _OfNode(self.output.format, self.output.wide, node=node, joined=self)

    def print(self) -> None:
        """Print the result."""
        if self.table:
            (first, *others), now = self.table
            if self.by_cause:
                by_lane = click.get_current_context().params["by"] == "lane"
                name = first if self.output.is_table else None
                self.rows = added_up(self.rows, name, by_lane=by_lane)
                self.output.table(self.rows, [first, *others[:1], "nodes", *others[1:]], now)
            else:
                for key in (k for k in _NEWEST_FIRST if all(row.get(k) for row in self.rows)):
                    self.rows.sort(key=lambda row: row[key], reverse=True)
                    break
                self.output.table(self.rows, [first, "node", *others], now)
        elif self.output.format is Format.JSON:
            click.echo(json_text(self.rows, indent=2))
        if self.cut:
            click.echo(f"there may be more on {', '.join(self.cut)}; raise --limit", err=True)


@dataclass(frozen=True, kw_only=True)
class _OfNode(Output):
    joined: Joined

    def table(self, rows: Iterable[Row], columns: Sequence[str], now: datetime) -> None:
        self.joined.rows += [{"node": self.node, **row} for row in rows]
        self.joined.table = (columns, now)

    def offer_more(self, rows: Sequence[Row], limit: int, key: str = "page") -> None:
        if len(rows) == limit:
            self.joined.cut.append(str(self.node))

    def offer_higher_limit(self, rows: Sequence[Row], limit: int) -> None:
        if self.is_table:
            self.offer_more(rows, limit)

    def answer(self, row: Row, now: datetime, *lines: str) -> None:
        if self.is_table and not self.wide and (tour := Tour.current()):
            tour.name_node()
        super().answer(row, now, *lines)

    def record(self, row: Row, now: datetime, *below: "Text") -> None:
        if self.format is Format.JSON:
            self.joined.rows.append({"node": self.node, **row})
        else:
            super().record({"node": self.node, **row}, now, *below)


def added_up(rows: Sequence[Row], key: str | None, *, by_lane: bool) -> list[Row]:
    """Join the rows of one cause or total, the largest first. ``nodes`` says where it is.

    :param key: the column that names a total, if it is not ``name``.
    """
    groups: dict[object, Row] = {}
    # A node's share tells its total, even if --limit has cut its rows.
    totals = {row["node"]: round(row["count"] / row["share"]) for row in reversed(rows)}
    for row in sorted(rows, key=lambda row: row.get("last_dead_at") or 0, reverse=True):
        new = {name: v for name, v in row.items() if name not in ("node", "page")}
        new["nodes"] = [row["node"]]
        # Lanes of the same name in two queues are two lanes.
        identity = (
            row.get("fingerprint") or row[key or "name"],
            *(row["queues"] if by_lane else ()),
        )
        if (old := groups.setdefault(identity, new)) is not new:
            old |= {name: _both(name, old[name], value) for name, value in new.items()}
    for group in groups.values():
        group["share"] = group["count"] / sum(totals.values())
    return sorted(groups.values(), key=lambda group: -group["count"])


def _both(name: str, newer: Any, older: Any) -> Any:
    if name in _ADDED:
        return newer + older
    if name in ("messages", "lanes"):
        entries: dict[object, Row] = {}
        for entry in (*newer, *older):
            entries.setdefault(entry[name[:-1]], {**entry, "count": 0})["count"] += entry["count"]
        return sorted(entries.values(), key=lambda entry: -entry["count"])
    if isinstance(newer, list) or isinstance(older, list):
        return sorted({*(newer or ()), *(older or ())}, key=str)
    if name == "first_dead_at":
        return min(newer, older)
    return max(newer, older) if name in ("growing", "causes") else newer
