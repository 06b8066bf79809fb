"""Checks of what rdq promises, in a database where it has just been installed."""

import asyncio
import json
import sys
from asyncio.subprocess import PIPE, STDOUT
from pathlib import Path
from typing import Any, Final
from uuid import UUID, uuid4

from psycopg.types.json import Jsonb

from rdq_admin.certify.sessions import Broken, Check, Degraded, Session, Stage, check, expect

CONTRACT: Final[list[Check]] = []

_COMPLETE: Final = "select rdq.complete(%s, %s)"
_FAIL: Final = "select stale from rdq.fail(%s, %s, 'Refused', error_class => 'PERMANENT')"


@check(CONTRACT, "the doctor finds no harmful setting")
async def settings(stage: Stage) -> None:
    found = await stage.one.rows("""
        select severity, subject || ': ' || finding || '.', advice from rdq.doctor()
        where severity <> 'info' and (subject = 'database' or subject like 'setting %')
          and subject <> 'setting synchronous_commit'  -- durability has told of it""")
    if found:
        severities, findings, advice = zip(*found, strict=True)
        if "error" in severities:
            raise Broken(" ".join(findings + advice))
        raise Degraded("\n".join(findings), "\n".join(advice))


@check(CONTRACT, "no two workers claim the same task")
async def one_holder(stage: Stage) -> None:
    tasks = await _fill(stage, 4)
    async with stage.one.transaction():
        first = await _claim(stage, stage.one, 2)
        second = await _claim(stage, stage.other, 4)
    claimed = [task for task, _ in first + second + await _claim(stage, stage.other, 4)]
    expect("Tasks that were claimed twice", len(claimed) - len(set(claimed)), 0)
    expect("Tasks that nobody got", len(set(tasks) - set(claimed)), 0)


@check(CONTRACT, "a worker that has lost its lease changes nothing")
async def fencing(stage: Stage) -> None:
    [task] = await _fill(stage, 1)
    old = await _claim_one(stage, stage.one, "0.1 s")
    await _expire(stage, task, "PENDING")
    new = await _claim_one(stage, stage.other)
    renewed = await stage.one.rows("select rdq.heartbeat(array[%s], array[%s])", *old)
    expect("An old token renewed the lease", bool(renewed), False)
    expect("An old token completed the task", await stage.one.value(_COMPLETE, *old), False)
    expect("An old token failed the task", not await stage.one.value(_FAIL, *old), False)
    expect("The new token completed the task", await stage.other.value(_COMPLETE, *new), True)
    await _has(stage, task, "after both reports", "SUCCEEDED", "LEASE_EXPIRED", "SUCCEEDED")


@check(CONTRACT, "a task comes back after kill -9 of its worker")
async def lease_recovery(stage: Stage) -> None:
    [task] = await _fill(stage, 1)
    # -P keeps the modules of this folder from hiding those of the standard library.
    command = sys.executable, "-P", Path(__file__).with_name("victim.py")
    victim = await asyncio.create_subprocess_exec(
        *command, stdin=PIPE, stdout=PIPE, stderr=STDOUT, start_new_session=True
    )
    try:
        assert victim.stdin
        assert victim.stdout
        victim.stdin.write(json.dumps([stage.dsn, stage.queue]).encode() + b"\n")
        said = b""
        while (line := await victim.stdout.readline()).strip() != b"ready":
            if not line:
                raise Broken(f"The worker ended by itself: {said.decode(errors='replace').strip()}")
            said = line
    finally:
        if victim.returncode is None:
            victim.kill()
        await victim.communicate()
    await _expire(stage, task, "PENDING")
    await stage.one.value(_COMPLETE, *await _claim_one(stage, stage.one))
    await _has(stage, task, "after a second worker", "SUCCEEDED", "LEASE_EXPIRED", "SUCCEEDED")


@check(CONTRACT, "a task and its history change together, or not at all")
async def atomicity(stage: Stage) -> None:
    [task] = await _fill(stage, 1)
    lease = await _claim_one(stage, stage.one)
    async with stage.one.transaction(force_rollback=True):
        await _submit(stage, stage.one)
        await stage.one.value(_FAIL, *lease)
        await _has(stage, task, "before a commit", "IN_FLIGHT")
    await _has(stage, task, "after a rollback", "IN_FLIGHT")
    expect("Tasks after a submit was rolled back", await _count(stage), 1)
    await stage.one.value(_FAIL, *lease)
    await _has(stage, task, "after a commit", "DEAD", "FAILED")


@check(CONTRACT, "two submits with one id or key make one task")
async def idempotency(stage: Stage) -> None:
    async def repeat(task: UUID | None, key: str | None) -> UUID:
        async with stage.other.transaction():
            return await _submit(stage, stage.other, task, key)

    blocks = """select exists (
        select from pg_locks
        where not granted and pg_backend_pid() = any (pg_blocking_pids(pid)))"""
    await _fill(stage, 0, dedupe_while="live")
    for what, task, key in ("id", uuid4(), None), ("dedupe key", None, "key"):
        async with asyncio.TaskGroup() as group, stage.one.transaction():
            first = await _submit(stage, stage.one, task, key)
            second = group.create_task(repeat(task, key))
            await stage.one.until(blocks, unless=second.done)
        expect(f"Tasks for one {what}", len({first, second.result(), await repeat(task, key)}), 1)
    expect("Tasks for one id and one key", await _count(stage), 2)


@check(CONTRACT, "payloads, headers and errors come back unchanged")
async def round_trip(stage: Stage) -> None:
    await _fill(stage, 0)
    # Every byte, and enough of them to be compressed and stored out of line.
    payload = bytes(range(256)) * 64 + b"".join(uuid4().bytes for _ in range(1024))
    text = 'Zoë\'s "card" \\n 💳 e\u0301'
    submit = "select rdq.submit(%s, 'certify', %s::bytea, %s)"
    task = await stage.one.value(submit, stage.queue, payload, Jsonb({"note": text}))
    claim = "select claim_token, payload, headers from rdq.claim(array[%s], 'certify')"
    for when in "at first", "after a redrive":
        [(token, received, headers)] = await stage.other.rows(claim, stage.queue)
        expect(f"The payload is unchanged {when}", received == payload, True)
        expect(f"The headers {when}", headers, {"note": text})
        fail = "select rdq.fail(%s, %s, 'Refused', %s, error_class => 'PERMANENT')"
        await stage.other.rows(fail, task, token, text)
        await stage.one.rows("select rdq.redrive(%s)", task)
    messages = await stage.one.column("select message from rdq.history(%s)", task)
    expect("The messages in the history", messages, [text, text])


@check(CONTRACT, "a task that died of an expired lease can run again")
async def redrive(stage: Stage) -> None:
    [task] = await _fill(stage, 1, max_attempts=1)
    old = await _claim_one(stage, stage.one, "0.1 s")
    await _expire(stage, task, "DEAD")
    await stage.other.rows("select rdq.redrive(%s)", task)
    await _has(stage, task, "after a redrive", "PENDING", "LEASE_EXPIRED")
    new = await _claim_one(stage, stage.other)
    expect("A token from before the redrive counted", await stage.one.value(_COMPLETE, *old), False)
    await stage.other.value(_COMPLETE, *new)
    await _has(stage, task, "after its second life", "SUCCEEDED", "LEASE_EXPIRED", "SUCCEEDED")


@check(CONTRACT, "pages show each dead letter once while more arrive")
async def stable_pages(stage: Stage) -> None:
    async def bury(count: int) -> list[UUID]:
        submit = """
            select rdq.submit(%s, 'certify', ''::bytea,
              error => '{"type": "E", "class": "PERMANENT"}')
            from generate_series(1, %s)"""
        return await stage.other.column(submit, stage.queue, count)

    await _fill(stage, 0)
    dead = await bury(7)
    query = "select task_id, page from rdq.dlq_list(%s, 2, %s)"
    seen: list[UUID] = []
    after = None
    for _ in dead:
        if not (page := await stage.one.rows(query, Jsonb({"queue": stage.queue}), after)):
            break
        seen += [task for task, _ in page]
        after = page[-1][1]
        await bury(1)
    expect("Dead letters that were shown twice", len(seen) - len(set(seen)), 0)
    expect("Dead letters that were left out", len(set(dead) - set(seen)), 0)


async def _fill(stage: Stage, tasks: int, **settings: object) -> list[UUID]:
    at_once = Jsonb({"backoff_base": "0 seconds", **settings})
    await stage.one.rows("select rdq.create_queue(%s, %s)", stage.queue, at_once)
    return [await _submit(stage, stage.one) for _ in range(tasks)]


async def _submit(
    stage: Stage, session: Session, task: UUID | None = None, key: str | None = None
) -> UUID:
    submit = "select rdq.submit(%s, 'certify', ''::bytea, task_id => %s, dedupe_key => %s)"
    submitted: UUID = await session.value(submit, stage.queue, task, key)
    return submitted


async def _claim(
    stage: Stage, session: Session, most: int, lease: str = "1 day"
) -> list[tuple[Any, ...]]:
    claim = "select task_id, claim_token from rdq.claim(array[%s], 'certify', %s, %s::interval)"
    return await session.rows(claim, stage.queue, most, lease)


async def _claim_one(stage: Stage, session: Session, lease: str = "1 day") -> tuple[Any, ...]:
    leases = await _claim(stage, session, 1, lease)
    expect("Tasks that a claim got when one was due", len(leases), 1)
    return leases[0]


async def _expire(stage: Stage, task: UUID, status: str) -> None:
    """Wait until a lease has expired and nobody has it locked, and reclaim it."""
    expired = """select not exists (
        select from (select expires_at from rdq.lease where task_id = %s offset 0 for update) l
        where expires_at >= clock_timestamp())"""
    await stage.other.until(expired, task)
    await stage.other.rows("select rdq.reclaim(queues => array[%s])", stage.queue)
    await _has(stage, task, "after its lease expired", status, "LEASE_EXPIRED")


async def _has(stage: Stage, task: UUID, when: str, status: str, *outcomes: str) -> None:
    found = await stage.other.value("select status from rdq.tasks where task_id = %s", task)
    expect(f"The task's status {when}", found, status)
    history = await stage.other.rows("select attempt_no, outcome from rdq.history(%s)", task)
    expect(f"The task's history {when}", history, list(enumerate(outcomes, 1)))


async def _count(stage: Stage) -> object:
    return await stage.other.value("select count(*) from rdq.tasks where queue = %s", stage.queue)
