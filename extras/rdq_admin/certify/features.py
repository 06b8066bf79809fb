"""Checks of what rdq relies on. They need no rdq, so they can explain a failed installation."""

from typing import Final
from uuid import uuid4

from rdq_admin.certify.sessions import Check, Degraded, Stage, check, expect

FEATURES: Final[list[Check]] = []

_NOTICE_SECONDS: Final = 2


@check(FEATURES, "SKIP LOCKED passes over a locked row, and ctid finds it")
async def skip_locked(stage: Stage) -> None:
    await stage.one.execute("create table rdq_certify.ticket as select generate_series(1, 2) as n")
    take = """
        delete from rdq_certify.ticket where ctid = any (array(
          select ctid from rdq_certify.ticket order by n limit 1 for update skip locked
        )) returning n"""
    async with stage.one.transaction():
        expect("Rows that the first session took", await stage.one.column(take), [1])
        expect("Rows that the second session took", await stage.other.column(take), [2])


@check(FEATURES, "an advisory lock excludes others until the commit")
async def advisory_locks(stage: Stage) -> None:
    lock = "select pg_try_advisory_xact_lock(hashtext('rdq_certify'), 1)"
    async with stage.one.transaction():
        expect("A free lock was granted", await stage.one.value(lock), True)
        expect("A held lock was granted", await stage.other.value(lock), False)
    expect("A released lock was granted", await stage.other.value(lock), True)


@check(FEATURES, "a snapshot knows which transactions are still open")
async def xid8(stage: Stage) -> None:
    ended = "select pg_visible_in_snapshot(%s::xid8, pg_current_snapshot())"
    async with stage.one.transaction():
        xid = await stage.one.value("select pg_current_xact_id()::text")
        expect("An open transaction is visible", await stage.other.value(ended, xid), False)
    expect("A committed transaction is visible", await stage.other.value(ended, xid), True)


@check(FEATURES, "a function's SET clause holds for its call alone")
async def set_clauses(stage: Stage) -> None:
    await stage.one.execute("""
        create function rdq_certify.setting() returns text language plpgsql security definer
        set enable_seqscan = off as $$ begin return current_setting('enable_seqscan'); end $$""")
    async with stage.one.transaction():
        await stage.one.execute("set local enable_seqscan = on")
        expect(
            "The setting in a call", await stage.one.value("select rdq_certify.setting()"), "off"
        )
        expect("The setting after it", await stage.one.value("show enable_seqscan"), "on")


@check(FEATURES, "a notification wakes an idle session")
async def listen(stage: Stage) -> None:
    channel = f"rdq_certify_{uuid4().hex}"
    await stage.one.execute(f"listen {channel}".encode())
    try:
        await stage.other.execute(f"notify {channel}".encode())
        heard = [n async for n in stage.one.notifies(timeout=_NOTICE_SECONDS, stop_after=1)]
    finally:  # a pooler keeps the session
        await stage.one.execute(f"unlisten {channel}".encode())
    if not heard:
        raise Degraded(
            "No notification arrived, as behind a pooler in transaction mode. Runners poll instead,"
            " so a new task may wait for one poll interval.",
            "Connect runners directly or with pool_mode = session, or lower their --poll-interval.",
        )


@check(FEATURES, "a commit survives a power failure")
async def durability(stage: Stage) -> None:
    query = "select n from unnest('{fsync,full_page_writes}'::text[]) n"
    if off := await stage.one.column(query + " where not current_setting(n)::boolean"):
        raise Degraded(
            f"With {' and '.join(off)} off, a power failure can lose or corrupt tasks.",
            f"Set {' and '.join(f'{name} = on' for name in off)}, unless your provider's storage"
            " makes that needless.",
        )
    if await stage.one.value("show synchronous_commit") == "off":
        raise Degraded(
            "With synchronous_commit off, a crash can lose tasks whose submit had succeeded.",
            "Set synchronous_commit = on.",
        )


@check(FEATURES, "a commit waits for a standby")
async def failover(stage: Stage) -> None:
    standbys = await stage.one.value("show synchronous_standby_names")
    level = await stage.one.value("show synchronous_commit")
    if not standbys or level in ("off", "local"):
        cause = f"synchronous_commit is {level}" if standbys else "No standby is synchronous"
        raise Degraded(
            f"{cause}, so a failover can lose the last submits and run completed tasks again.",
            "If you fail over, set synchronous_standby_names, with synchronous_commit = on, unless"
            " your provider replicates the storage itself.",
        )
