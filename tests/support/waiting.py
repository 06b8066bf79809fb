"""Waiting for what another session or process does, with a bound."""

import os
import time
from collections.abc import Callable

from rdq_runner.tuning import DEFAULTS

LONGEST_SECONDS = 30.0
"""For what comes at once, or never: a busy machine takes this long to start a process."""

RECLAIM_SECONDS = 10.0 + DEFAULTS.outage_grace_seconds + LONGEST_SECONDS
"""For what follows when a runner has reclaimed a lease of up to ten seconds.

A runner takes an answer that needs a second for an outage, and spares expired leases after it.
"""

FULL = bool(os.environ.get("RDQ_TEST_FULL"))
"""Whether the machine is idle, so that a test may also check how fast something is."""

PATIENT_FUNCTIONS = """
do $$
declare
  bounded regprocedure;
begin
  for bounded in
    select oid from pg_proc
    where pronamespace = 'rdq'::regnamespace and proconfig && '{lock_timeout=2s,lock_timeout=5s}'
  loop
    execute format('alter function %s set lock_timeout = 60000', bounded);
  end loop;
end
$$
"""
"""For a test of load: on a busy machine, a session may stall for seconds while it holds a lock."""


def wait_until[Result](predicate: Callable[[], Result], seconds: float = LONGEST_SECONDS) -> Result:
    """Ask until the answer is true, and return it.

    :raises AssertionError: it was not true within the seconds.
    """
    began, is_over = time.monotonic(), False
    while not (result := predicate()):
        assert not is_over, f"not within {seconds} s"
        # One more look follows, since this one may be from before a stall.
        is_over = (waited := time.monotonic() - began) > seconds
        # Fifty queries a second take a tenth of a core from what we wait for.
        time.sleep(min(max(0.02, waited / 20), 0.1))
    return result
