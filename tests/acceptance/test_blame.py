"""Healthy tasks do not pay for a neighbour that kills its runner, or for a sick runner.

``pytest -s`` shows the figures.
"""

import pytest

from rdq_runner import submit
from tests.support.waiting import wait_until

HANDLERS = ("--handlers", "tests.acceptance.catalogue")

pytestmark = pytest.mark.timeout(600)


@pytest.mark.parametrize("poisons", [1, 2])
def test_of_eight_long_tasks_only_those_die_that_kill_their_runner(db, queue, run, poisons):
    # The defaults and tasks of 90 s, thirty times as fast.
    queue.alter(lease=2, backoff_base=2, backoff_cap=None, jitter=None)
    tasks = [queue.submit("export", seconds=3, is_poison=n < poisons) for n in range(8)]
    runners = [run(*HANDLERS)]

    def have_ended():
        if runners[-1].process.poll() is not None:
            runners.append(run(*HANDLERS))
        return not db.execute(
            "select from rdq.tasks where status in ('PENDING', 'IN_FLIGHT')"
        ).rowcount

    wait_until(have_ended, 300)
    print(f"{len(runners) - 1} crashes")
    assert [queue.status(task) for task in tasks] == ["DEAD"] * poisons + ["SUCCEEDED"] * (
        8 - poisons
    )
    assert all("culprit" in queue.history(task)[-1].detail for task in tasks[:poisons])


def test_one_sick_runner_of_three_fails_at_most_a_fifth_of_the_tasks(db, queue, run):
    for name in ("a", "b", "sick"):
        run(*HANDLERS, "--name", name)
    wait_until(lambda: db.execute("select from rdq.runners").rowcount == 3)
    with db.transaction():
        for _ in range(600):
            submit(db, "q", "upload", 0.2)
    wait_until(
        lambda: db.execute("select from rdq.tasks where status = 'SUCCEEDED'").rowcount == 600
    )

    failed = db.execute("select from rdq.attempt where runner = 'sick'").rowcount
    print(f"the sick runner has failed {failed} of 600")
    assert 0 < failed <= 120
    findings = db.execute("select finding from rdq.doctor()").fetchall()
    assert any("sick" in finding for (finding,) in findings), findings
