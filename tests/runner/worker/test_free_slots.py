"""The thread that claims counts the free slots, while other threads give them to waiting tasks."""

import sys
from concurrent.futures import ThreadPoolExecutor, wait

from rdq_runner.database.functions import Functions
from rdq_runner.tasks.leases import Leases, leases_of
from rdq_runner.tuning import DEFAULTS
from rdq_runner.worker.ahead import Ahead


def test_a_task_counts_exactly_once_at_every_moment_of_its_start(queue):
    queue.submit("h"), queue.submit("h")
    claims = Functions(queue.db).claim_ahead(["q"], "runner", 2, None, None, 2.0**33, ["h"], 1000)
    leases = Leases()
    leases.take_ahead(leases_of(claims, asked_at=0.0))
    ahead, counts = Ahead(leases, 3, 1000, DEFAULTS), []

    def count_at_each_line(*_):
        counts.append(claimer.submit(ahead.free_slots))
        wait(counts[-1:], timeout=0.01)  # it may have to wait for a lock
        return count_at_each_line

    with ThreadPoolExecutor(1) as claimer:
        before = sys.gettrace()
        sys.settrace(count_at_each_line)
        try:
            started = leases.fill(3, lambda *_: True)
        finally:
            sys.settrace(before)
    assert len(started) == 2
    assert {count.result() for count in counts} == {1}
