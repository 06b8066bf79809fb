"""How a cause stands, and its recovery: the calls of the command line and the server."""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from rdq_admin.operations.statements import Arguments, Statement, call, filtered

FILTERS: Final = ("queue", "cause", "fingerprint", "fingerprints", "lane", "handler")
"""The keys of a filter that `listed` takes."""

MOST_ADVISED: Final = 100
"""Advice costs far more than a row of a list, so that of a thousand causes would time out."""

_CAUSES: Final = (
    "jsonb_to_recordset(%(causes)s::jsonb) c (place integer, queue text, fingerprints text[])"
)


def advice(causes: Sequence[Mapping[str, Any]], lane: object) -> Statement:
    """Return the advice for rows of ``rdq.causes``. `place` is the index of the row."""
    return _for_each(causes, lane, "rdq.cause_advice(c.queue, c.fingerprints, %(lane)s)")


def advised_causes(filters: Arguments, **paging: object) -> Statement:
    """Return ``rdq.causes`` with `latest_error` and `advice`.

    These are null after the first `MOST_ADVISED` rows.
    """
    causes = filtered("causes", filters, **paging)
    added = (
        "select (array_remove(array_agg(a.latest_error), null))[1] as latest_error,"
        " coalesce(json_agg(a), '[]') as advice"
        " from rdq.cause_advice(c.queue, c.fingerprints, %(lane)s) a"
    )
    # With "offset 0", the condition is tested before the call.
    text = (
        f"with c as materialized ({causes.text}) select * from c left join lateral ("
        f"select * from ({added} offset 0) a"
        f" where c.page in (select f.page from c f limit {MOST_ADVISED}) offset 0) a on true"
    )
    return Statement(text, {**causes.arguments, "lane": filters.get("lane")}, causes.name)


def needs_person(rows: Sequence[Mapping[str, Any]]) -> bool:
    """Tell whether any of a cause's rows of `advice` calls for a person."""
    return any(row["needs_person"] for row in rows)


def latest_errors(rows: Sequence[Mapping[str, Any]]) -> dict[str, object]:
    """Return the latest errors in rows of `advice`, each with the id of a task that has it."""
    return {row["latest_error"]: row["task_id"] for row in rows if row["latest_error"]}


def without_errors(summary: str, rows: Sequence[Mapping[str, Any]]) -> str:
    """Return a summary that is shown beside the `latest_errors`, and so need not repeat one."""
    for error in latest_errors(rows):
        summary = summary.removesuffix(f"; latest error: {error}")
    return summary


def first_of_each(causes: Sequence[Mapping[str, Any]], lane: object) -> Statement:
    """Return the first recovery of each row of ``rdq.causes``. `place` is the index of the row."""
    which = "'queue', c.queue, 'fingerprints', c.fingerprints, 'lane', %(lane)s::text"
    function = f"rdq.recoveries(jsonb_strip_nulls(jsonb_build_object({which})), 1)"
    return _for_each(causes, lane, function)


def _for_each(causes: Sequence[Mapping[str, Any]], lane: object, function: str) -> Statement:
    rows = [
        {"place": place, "queue": cause["queue"], "fingerprints": cause["fingerprints"]}
        for place, cause in enumerate(causes)
    ]
    text = f"select c.place, f.* from {_CAUSES}, {function} f"
    return Statement(text, {"causes": json.dumps(rows), "lane": lane})


def failing_runners(queues: Iterable[str]) -> Statement:
    """Return the runners that fail where others succeed. It reads no other queue than these."""
    # Through rdq.queues, so that a queue that has been dropped is no error.
    known = "select queue from rdq.queues where queue = any (%(queues)s::text[]) order by queue"
    text = f"select f.* from ({known}) q, rdq.failing_runners(q.queue) f"
    return Statement(text, {"queues": sorted(set(queues))}, "failing_runners")


def standing(filters: Arguments, max_rows: int) -> Statement:
    """Return how a cause stands in each of its lanes, the worst first."""
    return filtered("cause_standing", filters, max_rows=max_rows)


def listed(filters: Arguments, max_rows: int) -> Statement:
    """Return the recoveries that have not ended, one for each cause and lane."""
    return filtered("recoveries", filters, max_rows=max_rows)


def stop(queue: str, cause: str, reason: str | None = None) -> Statement:
    """Stop the recovery of a cause in all its lanes, until it is resumed."""
    return call("stop_recovery", queue=queue, cause=cause, reason=reason)


def resume(queue: str, cause: str, reason: str | None = None) -> Statement:
    """Let the recovery of a cause go on."""
    return call("resume_recovery", queue=queue, cause=cause, reason=reason)
