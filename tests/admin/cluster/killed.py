"""Drains a node again and again, killed after its first statement, then its second, and so on.

It prints how often it was killed before a run got through.
"""

import itertools
import json
import os
import signal
import sys
import traceback

import psycopg

from rdq_admin.cluster import drain
from rdq_admin.cluster.nodes import listed

STEPS = (
    "pause_queue",
    "_operator_state",
    "pg_locks",
    "citus_",
    "lock table",
    "rdq._take",
    "rdq._rec",
    "resume",
)


def die_after(steps):
    execute, counter = psycopg.Connection.execute, itertools.count(1)

    def counted(db, statement, *arguments):
        cursor = execute(db, statement, *arguments)
        if any(step in str(statement) for step in STEPS) and next(counter) == steps:
            os.kill(os.getpid(), signal.SIGKILL)
        return cursor

    psycopg.Connection.execute = counted


def main(dsn, servers):
    source, *others = listed(dsn, servers)
    drain.BATCH = 5
    drain.LOCK_SECONDS = 60  # on a busy machine, the sessions of a killed drain linger
    for steps in itertools.count(1):
        if os.fork() == 0:
            try:
                die_after(steps)
                drain.drain(source, others, dsn or None)
            except BaseException:
                traceback.print_exc()
                os._exit(1)
            os._exit(0)
        if (status := os.waitstatus_to_exitcode(os.wait()[1])) != -signal.SIGKILL:
            print(steps - 1)
            sys.exit(status)


if __name__ == "__main__":
    main(*json.loads(sys.argv[1]))
