"""A client to be killed: it claims a task, and is about to commit its success.

It reads a DSN and a queue from its input, and ends with that input, so never outlives its parent.
"""

import json
import sys

import psycopg

if __name__ == "__main__":
    dsn, queue = json.loads(input())
    session = psycopg.connect(dsn, autocommit=True, prepare_threshold=None)
    claim = "select task_id, claim_token from rdq.claim(array[%s], 'victim', lease => '0.1 s')"
    [lease] = session.execute(claim, [queue])
    session.execute("begin")
    session.execute("select rdq.complete(%s, %s)", lease)
    print("ready", flush=True)
    sys.stdin.read()
