"""What can be wrong between the nodes of a cluster. It needs only the capability viewer."""

import shlex
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from typing import Any, Final

import psycopg

from rdq_admin.cluster.nodes import Node
from rdq_runner.database import conninfo
from rdq_runner.database.rows import Finding

Connection = psycopg.Connection[Any]
Settings = dict[str, dict[str, Any]]
"""The settings of each queue, endpoint, lane or grant."""
Pauses = dict[tuple[str, str | None], bool]
"""Whether each queue, and each lane that has a row, is paused."""

_SETTINGS: Final = """
select subject, settings
from (
  select format('queue "%%s"', q.queue), q.queue, q.settings
  from rdq.queue_settings q
  union all
  select format('endpoint "%%s" of queue "%%s"', e.handler, e.queue), e.queue,
    to_jsonb(e) - 'created_at'
  from rdq.endpoints e
) s (subject, queue, settings)
where queue = any (coalesce(%s::text[], array[queue]))
union all
select format('producer "%%s"', g.role),
  jsonb_build_object('queues', array(select unnest(g.queues) collate "C" order by 1))
from rdq.grants g
where g.capability = 'producer'"""

_GRANTS: Final = """
select format('%%s "%%s"', g.capability, g.role),
  jsonb_build_object('queues', array(select unnest(g.queues) collate "C" order by 1))
from rdq.grants g
where g.capability = any (%s)"""

_PAUSES: Final = """
select queue, null, paused_at is not null from rdq.queues
union all
select queue, lane, state ? 'paused_until' from rdq._lane_states()"""

_LANES: Final = """
select format('the setting of lane "%s" of queue "%s"', lane, queue), s.settings
from rdq._lane_states()
cross join lateral (values (state - '{paused_until,pause_reason}'::text[])) s (settings)
where s.settings <> '{}'"""

# Who lacks one of these on a node gets an error that says so, and no task waits for that.
_OF_PEOPLE: Final = ["viewer", "inspector", "operator", "admin", "server"]

_OWNERS: Final = """
select rdq.node_of(k.queue, k.lane, k.handler)
from unnest(%s::text[], %s::text[], %s::text[]) with ordinality k (queue, lane, handler, place)
order by k.place"""

# Only in a spread queue does it take a look at each task.
_KEYS: Final = """
select queue, null, null, due + scheduled + in_flight + dead
from rdq.queue_stats
where queue <> all (%(spread)s::text[])
union all
select queue, lane, handler, count(*)
from rdq.tasks
where queue = any (%(spread)s::text[]) and status <> 'SUCCEEDED'
group by queue, lane, handler"""

_DRAINED: Final = """
select distinct
  substring(split_part(pause_reason, '  # ', 1) from 'rdq-runner cluster drain (.*)$')
from rdq.queues
where pause_reason like 'tasks are being moved; %'"""


def settings(db: Connection, queues: Sequence[str] | None = None) -> Settings:
    """Return what should be the same on all nodes: these queues or all, and who may submit."""
    db.execute("set intervalstyle = 'postgres'")
    return dict(db.execute(_SETTINGS, [queues]).fetchall())


def differences(nodes: Mapping[str, Settings]) -> Iterator[tuple[str, str]]:
    """Yield each node that lacks something or has other settings than the first, and a sentence.

    The values are left out, because the URL of an endpoint may be a secret.
    """
    for subject in sorted({subject for found in nodes.values() for subject in found}):
        first = next(name for name, found in nodes.items() if subject in found)
        usual = nodes[first][subject]
        for name, found in nodes.items():
            if subject not in found:
                yield name, f"{subject} exists on {first}, but not on {name}"
            elif keys := sorted(
                key for key in usual | found[subject] if usual.get(key) != found[subject].get(key)
            ):
                yield name, f"{subject} differs between {first} and {name} in {', '.join(keys)}"


def owners(front: Connection, keys: Sequence[Sequence[Any]]) -> list[str]:
    """Return the node that owns each queue, lane and handler."""
    columns = [[key[place] for key in keys] for place in range(3)]
    return [node for (node,) in front.execute(_OWNERS, columns)]


def between(nodes: Sequence[Node], coordinator: str | None) -> Iterator[tuple[str, Finding]]:
    """Yield findings with their nodes. A node that cannot be asked is left to its own doctor.

    :param coordinator: its DSN, or None for plain servers.
    :raises psycopg.Error: the coordinator cannot be asked.
    """
    found: dict[str, Settings] = {}
    people: dict[str, Settings] = {}
    lanes: dict[str, Settings] = {}
    pauses: dict[str, Pauses] = {}
    with ExitStack() as stack:
        front = None if coordinator is None else stack.enter_context(conninfo.connect(coordinator))
        if front and front.execute("select to_regclass('rdq.spread')").fetchall() == [(None,)]:
            text = "the coordinator has no front, so it takes no submits for the nodes"
            yield "coordinator", Finding("error", "schema", text, "rdq-runner cluster install")
            front = None
        spread = [queue for (queue,) in front.execute("table rdq.spread")] if front else []
        for node in nodes:
            keys = []
            with suppress(psycopg.Error), conninfo.connect(node.dsn) as db:
                found[node.name] = settings(db) | dict(db.execute(_GRANTS, [["worker"]]).fetchall())
                people[node.name] = dict(db.execute(_GRANTS, [_OF_PEOPLE]).fetchall())
                yield from ((node.name, finding) for finding in _of_node(db))
                keys = db.execute(_KEYS, {"spread": spread}).fetchall() if front else []
                lanes[node.name] = dict(db.execute(_LANES).fetchall())
                pauses[node.name] = {(q, lane): paused for q, lane, paused in db.execute(_PAUSES)}
            if front:
                yield from ((node.name, f) for f in _misplaced(front, node.name, keys))
    advice = "rdq-runner apply --all-nodes --config rdq.toml  # once it is in that file"
    for severity, compared in (("warning", found), ("warning", lanes), ("info", people)):
        for name, text in differences(compared):
            yield name, Finding(severity, "settings", text, advice)
    yield from _unpaused(pauses)


def _unpaused(nodes: Mapping[str, Pauses]) -> Iterator[tuple[str, Finding]]:
    """Find each node that would run what is paused on another, as soon as it has the tasks."""
    paused = {key: name for name, found in nodes.items() for key in found if found[key]}
    for (queue, lane), where in paused.items():
        what = "it" if lane is None else f'lane "{lane}"'
        kind, *names = ("queue", queue) if lane is None else ("lane", queue, lane)
        # A name may begin with a dash.
        words = shlex.join(["--", *names] if names[-1].startswith("-") else names)
        advice = f"rdq-runner {kind} pause --all-nodes {words}  # or resume it on all nodes"
        for name, found in nodes.items():
            if (queue, None) in found and not found.get((queue, lane)):
                text = f"{what} is paused on {where}, but not on {name}"
                yield name, Finding("warning", f"queue {queue}", text, advice)


def _of_node(db: Connection) -> Iterator[Finding]:
    if not db.execute("select from rdq.runners where alive").rowcount:
        text = "no runner has been seen on this node in the last 30 seconds"
        advice = "rdq-runner run --all-nodes  # a runner lists the nodes when it starts"
        yield Finding("warning", "runners", text, advice)
    for (drained,) in db.execute(_DRAINED):
        text = "queues are paused for a drain that has not finished"
        advice = f"rdq-runner cluster drain {shlex.quote(drained or '')}  # with the same options"
        yield Finding("error", "drain", text, advice)


def _misplaced(front: Connection, node: str, keys: Sequence[Sequence[Any]]) -> Iterator[Finding]:
    tasks: Counter[tuple[str, str]] = Counter()
    for key, owner in zip(keys, owners(front, keys), strict=True):
        tasks[key[0], owner] += key[3] if owner != node else 0
    for (queue, owner), count in sorted((+tasks).items()):
        yield Finding(
            "warning",
            f"queue {queue}",
            f"{count} live or dead {'task belongs' if count == 1 else 'tasks belong'} on {owner},"
            " where new ones go; order, limits and dedupe keys do not hold across nodes",
            f"rdq-runner cluster drain {shlex.quote(node)} --keep-shards",
        )
