"""Saves what a handler has returned, just before its success is reported.

The work is done by then. If the attempt waited for the save, a timeout or a shutdown would repeat
it. So the save belongs to the report, and waits through an outage as that does.
"""

import logging

import psycopg

from rdq_runner.database.functions import Functions
from rdq_runner.database.sessions import is_outage
from rdq_runner.tasks.leases import Lease
from rdq_runner.tasks.outcomes import Success
from rdq_runner.tasks.saved_values import BAD_VALUE, LOST_CLAIM, Result
from rdq_runner.tasks.task import opened_store, store_of
from rdq_runner.text.logs import log


def unsaved_result(lease: Lease) -> Result | None:
    """Return what must be saved before the report of an attempt."""
    store = opened_store(lease.task)
    return store.result if store and isinstance(lease.outcome, Success) else None


def save_result(rdq: Functions, lease: Lease, result: Result) -> None:
    """Save a result, or why it cannot be stored. Unless this raises, report the success.

    :raises psycopg.Error: another try may succeed.
    """
    try:
        _save_value_or_problem(rdq, lease, result)
        store_of(lease.task).result = None
    except psycopg.Error as error:
        if error.sqlstate == LOST_CLAIM:  # the report still records that the work was done
            return
        if is_outage(error):
            raise
        log(logging.ERROR, "result not saved", **lease.labels, sqlstate=error.sqlstate)


def _save_value_or_problem(rdq: Functions, lease: Lease, result: Result) -> None:
    problem = result.problem
    try:
        rdq.saved_value("save_result", lease.claim, [result.text, problem])
    except psycopg.Error as error:
        if isinstance(error, psycopg.DataError):  # its message may quote the value
            problem = f"the database cannot store the value: {type(error).__name__}"
        elif error.sqlstate in BAD_VALUE:
            problem = str(error.diag.message_primary)
        else:
            raise
        rdq.saved_value("save_result", lease.claim, [None, problem])
    if problem:
        log(logging.WARNING, "result cannot be stored", **lease.labels, reason=problem)
