"""Moves the tasks of a node to other nodes. The steps are explained in sql/cluster/move.sql."""

import itertools
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any, Final
from uuid import UUID

import psycopg

from rdq_admin.cluster import prepared, state
from rdq_admin.cluster.findings import Settings, differences, owners, settings
from rdq_admin.cluster.nodes import Node
from rdq_admin.cluster.rights import closing_statement, obstacles_to_moving_shards, owner_if_other
from rdq_runner.database import conninfo
from rdq_runner.database.version import REVISION

Connection = psycopg.Connection[Any]

BATCH: Final = 200
PAUSE_SECONDS: Final = 0.2
LOCK_SECONDS: Final = 5

# The session of a killed drain keeps the lock until its last statement has ended. The old node
# deletes a task only when the new one has it on disk.
_BEGIN: Final = """
select set_config('synchronous_commit', 'on', false)
where current_setting('synchronous_commit') = 'off';
set default_transaction_isolation = 'read committed';
set intervalstyle = 'postgres';
set lock_timeout = '{}s';
select pg_advisory_lock(hashtextextended('rdq drain', 0))"""

_QUEUES: Final = """
select
  q.queue, exists (select from rdq.task t where t.queue = q.queue),
  rdq._drain_of(q.pause_reason) = rdq._drain_reason(%s)
from rdq.queue q
order by q.queue"""

_UNFINISHED: Final = """
select queue from rdq.queue_stats
where queue = any (%s) and due + scheduled + in_flight + dead > 0"""

_INTAKES: Final = "select queue from rdq.source where queue = any (%s) order by queue"

# They may be secrets, so the doctor cannot compare them.
_HEADERS: Final = """
select format('endpoint "%%s" of queue "%%s"', handler, queue), headers
from rdq.endpoint
where queue = any (%s)"""

# A claim reads whether its queue is paused, and keeps this lock until it has committed.
_READERS: Final = """
select virtualtransaction from pg_locks
where relation = 'rdq.queue'::regclass and pid <> pg_backend_pid()
  and database = (select oid from pg_database where datname = current_database())"""

_SHARDS: Final = """
select shardid, sourcename, sourceport, targetname, targetport
from get_rebalance_table_shards_plan('rdq_citus.route', drain_only => true)
where sourcename || ':' || sourceport = %s"""

_TASKS: Final = """
select id, queue, lane, handler from rdq.task
where id >= coalesce(%(after)s, '00000000-0000-0000-0000-000000000000'::uuid)
  and id is distinct from %(after)s and queue = any (%(queues)s) and not rdq._is_open_letter(id)
order by id limit %(batch)s"""


class DrainError(Exception):
    """The drain has stopped, and no task is lost. The message says why."""


@dataclass
class _Drain:
    """The sessions of a drain, and its steps."""

    source: str
    nodes: dict[str, Connection]
    """The old node first."""
    front: Connection | None
    wait_seconds: float
    report: Callable[[str], None]

    @property
    def old(self) -> Connection:
        return self.nodes[self.source]

    def owners(self, keys: Sequence[Sequence[Any]]) -> list[str]:
        """Return the node of each queue, lane and handler."""
        return owners(self.front, keys) if self.front else [[*self.nodes][1]] * len(keys)

    def check_owner(self) -> None:
        """Refuse a role that does not own rdq everywhere."""
        tables = [(name, db, "task") for name, db in self.nodes.items()]
        if self.front:
            tables.append(("the coordinator", self.front, "spread"))
        for name, db, table in tables:
            if owner := owner_if_other(db, table):
                raise DrainError(f'{name}: connect as "{owner}", the role that owns rdq')

    def check_revisions(self) -> None:
        """Refuse nodes of different revisions, because one could drop what another has stored."""
        found = {
            name: revision
            for name, db in self.nodes.items()
            for (revision,) in db.execute("select rdq.revision()")
        }
        needed = max(REVISION, *found.values())
        problems = [
            f"{name} has revision {revision}, and the drain needs {needed}: upgrade its rdq"
            for name, revision in found.items()
            if revision != needed
        ]
        if problems:
            raise DrainError("\n".join(problems))

    def queues(self, *, keep_shards: bool) -> list[str]:
        """Return the queues that may have tasks to move."""
        rows = self.old.execute(_QUEUES, [self.source]).fetchall()
        if self.front is None:
            return [queue for queue, *_ in rows]
        spread = {queue for (queue,) in self.front.execute("select queue from rdq.spread")}
        places = self.owners([(queue, None, None) for queue, *_ in rows])
        return [
            queue
            for (queue, has_tasks, is_begun), owner in zip(rows, places, strict=True)
            if queue in spread
            or is_begun
            or (not keep_shards if owner == self.source else has_tasks)
        ]

    def check(self, queues: Sequence[str], *, keep_shards: bool) -> None:
        """Refuse what cannot be carried over, before anything is changed."""
        found = {name: settings(db, queues) for name, db in self.nodes.items()}
        for name, db in self.nodes.items():
            for endpoint, headers in db.execute(_HEADERS, [queues]):
                found[name].setdefault(endpoint, {})["headers"] = headers
        for own in found.values():
            _add_policies(own, found[self.source])
        problems = [f"{what}: run rdq-runner apply --all-nodes" for _, what in differences(found)]
        # Another node may have an intake already, as long as only succeeded tasks come to it.
        coming = [queue for (queue,) in self.old.execute(_UNFINISHED, [queues])]
        for name, db in self.nodes.items():
            its_queues = queues if name == self.source else coming
            rows = db.execute("select rdq._drain_obstacles(%s, %s)", [self.source, its_queues])
            problems += [f"{name}: {problem}" for (problem,) in rows]
        if self.front and not keep_shards:
            problems += obstacles_to_moving_shards(self.front, self.source)
        if problems:
            raise DrainError("\n".join(problems))

    def pause(self, queues: Sequence[str]) -> None:
        """Pause the queues everywhere, and wait for claims that began before."""
        for db in self.nodes.values():
            for queue in queues:
                db.execute(
                    "select rdq.pause_queue(%s, rdq._drain_reason(%s))", [queue, self.source]
                )
        for name, db in self.nodes.items():
            readers = set(db.execute(_READERS))
            for _ in self._tries(f"{name} has a transaction that uses rdq and does not end"):
                if not (readers := readers & set(db.execute(_READERS))):
                    break

    @contextmanager
    def barrier(self, db: Connection) -> Iterator[None]:
        """Wait for the submits that are under way, and hold back new ones during the block."""
        problem = "a transaction that submits does not end, or a crash has left it prepared"
        for _ in self._tries(problem):
            with db.transaction():
                try:
                    db.execute("set local lock_timeout = '1s'; lock table rdq.spread")
                except psycopg.errors.LockNotAvailable:
                    raise psycopg.Rollback from None
                prepared.recover(db)
                if prepared.exist(self.old):
                    raise psycopg.Rollback
                # Tasks are ordered by the clock of their node, and the new one's may be behind.
                [(now,)] = self.old.execute("select clock_timestamp()")
                for node in self.nodes.values():
                    node.execute("select pg_sleep_until(%s)", [now])
                yield
                return

    def move(self, queues: Sequence[str]) -> Counter[str]:
        """Move tasks until none is left that belongs elsewhere; count them by their new node."""
        moved: Counter[str] = Counter()
        problem = f"tasks on {self.source} are running or locked, or producers still submit there"
        for attempt in self._tries(problem):
            # There may be no runner left to take back expired leases and to submit events.
            self.old.execute("select rdq.tick()")
            found, before = 0, moved.total()
            for node, ids in self._batches(queues):
                found += len(ids)
                moved[node] += self._move_batch(node, ids)
            if not found:
                break
            if attempt == 0 or moved.total() > before:
                left = found - (moved.total() - before)
                self.report(f"{moved.total()} moved, {left} running or locked")
        return moved

    def carry_state(self, queues: Sequence[str]) -> None:
        """Copy pauses, stops of recovery, settings of lanes, open breakers and notes on causes.

        Those of operators are copied also for a queue that has left without a task to move.
        """
        self.carry(("pause", "stop", "lane"), queues)
        query = "select queue, lane, null, kind, content::text from rdq._queue_state(%s)"
        rows = self.old.execute(f"{query} where kind <> 'lane'", [queues]).fetchall()
        for row, node in zip(rows, self.owners([row[:3] for row in rows]), strict=True):
            if node != self.source:
                self.nodes[node].execute("select rdq._receive_state(%s, %s::jsonb)", row[3:])

    def carry(self, kinds: Sequence[str], queues: Sequence[str]) -> None:
        """Copy some kinds of `state.Setting`: to their owner, and for these queues to all nodes."""
        own = [s for s in state.read(self.old) if s.kind in kinds]
        places = self.owners([(s.queue, s.lane, None) for s in own])
        for name, db in [*self.nodes.items()][1:]:
            state.adopt(
                db,
                [
                    s
                    for s, owner in zip(own, places, strict=True)
                    if owner == name or (s.kind != "lane" and s.queue in queues)
                ],
            )

    def resume(self) -> None:
        """End the pauses of this drain, last on the old node."""
        for db in reversed(self.nodes.values()):
            db.execute(
                "select rdq.resume_queue(queue, 'the drain has finished') from rdq.queue"
                " where rdq._drain_of(pause_reason) = rdq._drain_reason(%s)",
                [self.source],
            )

    def _batches(self, queues: Sequence[str]) -> Iterator[tuple[str, list[UUID]]]:
        page: dict[str, object] = {"after": None, "queues": queues, "batch": BATCH}
        while rows := self.old.execute(_TASKS, page).fetchall():
            page["after"] = rows[-1][0]
            by_node = defaultdict(list)
            for row, node in zip(rows, self.owners([row[1:] for row in rows]), strict=True):
                if node != self.source:
                    by_node[node].append(row[0])
            yield from by_node.items()

    def _move_batch(self, node: str, ids: Sequence[UUID]) -> int:
        # As text, because Python would round the numbers in the details of failures.
        take = "select e::text, jsonb_array_length(e) from rdq._take_out(%s) e"
        moved, count = 0, -1
        while count and moved < len(ids):
            with self.old.transaction():
                [(envelopes, count)] = self.old.execute(take, [ids])
                self.nodes[node].execute("select rdq._receive(%s::jsonb)", [envelopes])
            moved += count
        return moved

    def _tries(self, problem: str) -> Iterator[int]:
        """Count tries until the time is up. It begins after the first, which may be long."""
        yield 0
        until = time.monotonic() + self.wait_seconds
        for attempt in itertools.count(1):
            yield attempt
            if time.monotonic() >= until:
                raise DrainError(f"{problem}, after {self.wait_seconds:g} seconds")
            time.sleep(PAUSE_SECONDS)


def drain(
    source: Node,
    others: Sequence[Node],
    coordinator: str | None,
    *,
    keep_shards: bool = False,
    wait_seconds: float = 300.0,
    report: Callable[[str], None] = lambda line: None,
) -> Counter[str]:
    """Move the tasks of a node, and return how many each other node has got.

    :param others: on Citus all other workers; else the one server that gets the tasks.
    :param coordinator: its DSN, or None for plain servers.
    :param keep_shards: the node keeps its routing keys, and the tasks that have one of them.
    :param wait_seconds: how long to wait for a running task or an open transaction.
    :raises DrainError: it was refused, or has stopped with queues paused.
    """
    with ExitStack() as stack:

        def session(name: str, dsn: str) -> Connection:
            try:
                db = stack.enter_context(conninfo.connect(dsn))
                db.execute(_BEGIN.format(LOCK_SECONDS).encode())
            except psycopg.errors.LockNotAvailable:
                raise DrainError(
                    f"{name} takes part in another drain, or has two names in this one"
                ) from None
            except psycopg.Error as error:
                raise DrainError(f"{name}: {_message(error)}") from error
            return db

        front = None if coordinator is None else session("the coordinator", coordinator)
        nodes = {node.name: session(node.name, node.dsn) for node in (source, *others)}
        steps = _Drain(source.name, nodes, front, wait_seconds, report)
        steps.check_owner()
        steps.check_revisions()
        queues = steps.queues(keep_shards=keep_shards)
        steps.check(queues, keep_shards=keep_shards)
        shards = [] if front is None or keep_shards else _plan(front, source.name)
        try:
            steps.pause(queues)
            report(f"paused: {', '.join(queues) or 'no queue'}")
            steps.carry(state.POLICIES, queues)
            if front is not None and coordinator is not None:
                gate = stack.enter_context(conninfo.connect(coordinator))
                for shard in shards:
                    with steps.barrier(gate):
                        front.execute(
                            "select citus_move_shard_placement(%s, %s, %s, %s, %s, 'block_writes')",
                            shard,
                        )
                # After a rebalance or a killed drain, a submit may be on its way to the old node.
                with steps.barrier(gate):
                    report(f"shards of routing keys moved: {len(shards)}")
            moved = steps.move(queues)
            steps.carry_state(queues)
            steps.resume()
        except (DrainError, psycopg.Error) as error:
            raise DrainError(
                f"{_message(error)}\nHint: No task is lost, but queues are still paused. Do not"
                " resume them: run this command again."
            ) from error
        for (queue,) in steps.old.execute(_INTAKES, [queues]):
            [place] = steps.owners([(queue, None, None)])
            if place != source.name:
                report(f"{queue} has had an intake: connect it to {place}")
        if not keep_shards and steps.old.execute("select from rdq.task limit 1").rowcount:
            raise DrainError(f"{source.name} has got new tasks meanwhile: run this command again")
        return +moved


def _add_policies(own: Settings, source: Settings) -> None:
    """Add what a node will adopt of the setting ``handlers``, so that only conflicts differ."""
    for subject, values in own.items():
        has = values.get("handlers", {})
        gets = source.get(subject, {}).get("handlers", {})
        values["handlers"] = has | {name: gets[name] | has.get(name, {}) for name in gets}


def _plan(front: Connection, node: str) -> list[tuple[Any, ...]]:
    """Tell Citus that the node is to have no shards, and return its plan for the routing keys."""
    with front.transaction():
        # Only a superuser may, and one may have done it for the owner.
        if statement := closing_statement(front, node):
            front.execute(statement.encode())
        return front.execute(_SHARDS, [node]).fetchall()


def _message(error: Exception) -> str:
    # The whole text of an error may quote a row, and so a payload.
    primary = error.diag.message_primary if isinstance(error, psycopg.Error) else None
    return primary or str(error).strip()
