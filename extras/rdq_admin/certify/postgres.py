"""Certifies a PostgreSQL: its features, an installation of rdq, and the contract.

It fails closed: only a check that has run to its end is ok.
"""

import asyncio
from collections.abc import Callable
from typing import Final

import psycopg

from rdq_admin.certify.contract import CONTRACT
from rdq_admin.certify.features import FEATURES
from rdq_admin.certify.scratch import borrowed_database, empty_database
from rdq_admin.certify.sessions import Broken, Check, Degraded, Session, Stage
from rdq_admin.certify.suite import Verdict
from rdq_runner.database import conninfo

_ADVICE: Final = "Do not run rdq here until this holds. Show the finding to your provider."


async def certify(
    dsn: str, timeout_seconds: float, show: Callable[[Verdict], None], *, in_place: bool
) -> list[Verdict]:
    """Run all checks in a new database, or `in_place` in the empty one that `dsn` names.

    :raises Unusable: there is no database in which the checks may run.
    :raises psycopg.Error: the server cannot be reached, or refuses to create or drop something.
    """
    verdicts: list[Verdict] = []

    def record(verdict: Verdict) -> None:
        verdicts.append(verdict)
        show(verdict)

    with borrowed_database(dsn) if in_place else empty_database(dsn) as scratch:
        with conninfo.connect(scratch) as connection:
            connection.execute("create schema if not exists rdq_certify")
        for check in FEATURES:
            record(await judge(scratch, check, timeout_seconds))
        record(installed := _install(scratch))
        for check in CONTRACT:
            if installed.mistake:
                record(Verdict(check.name, check.rule, "Not run, because rdq is not installed."))
            else:
                record(await judge(scratch, check, timeout_seconds))
    return verdicts


async def judge(dsn: str, check: Check, timeout_seconds: float) -> Verdict:
    """Run one check with sessions of its own. It writes to the database."""
    try:
        async with (
            asyncio.timeout(timeout_seconds),
            Session.opened(dsn) as one,
            Session.opened(dsn) as other,
        ):
            await check.steps(Stage(dsn, f"certify.{check.name}", one, other))
    except Degraded as degraded:
        finding, advice = degraded.args
        return Verdict(check.name, check.rule, finding, advice, is_tolerable=True)
    except Broken as broken:
        return Verdict(check.name, check.rule, str(broken), _ADVICE)
    except TimeoutError:
        finding = f"The check did not end within {timeout_seconds:g} seconds."
        advice = "Give a pooler at least two connections, and a slow server a longer --timeout."
        return Verdict(check.name, check.rule, finding, advice)
    except Exception as error:
        cause = error.exceptions[0] if isinstance(error, ExceptionGroup) else error
        return Verdict(check.name, check.rule, _stopped(cause), _ADVICE)
    return Verdict(check.name, check.rule)


def _install(dsn: str) -> Verdict:
    from rdq_runner.schema.migrate import MigrationError, migrate  # --help need not import yoyo

    name, rule = "install", "this role can install rdq"
    try:
        migrate(dsn)
    except (psycopg.Error, MigrationError) as error:
        return Verdict(name, rule, _stopped(error), _ADVICE)
    return Verdict(name, rule)


def _stopped(error: Exception) -> str:
    primary = error.diag.message_primary if isinstance(error, psycopg.Error) else None
    return f"The check stopped with {type(error).__name__}: {primary or error}"
