"""Where one task is shown, so are the attempts that its count leaves out."""

from tests.support.browsers import visitor, words
from tests.support.in_process import in_process
from tests.support.incidents import Incident, Outage
from tests.support.servers import Api

PROGRESS = """
    with saved as materialized (
      select *, rdq.save_checkpoint(task_id, claim_token, to_jsonb(attempt_no))
      from rdq.claim(array[%s], 'test')
    )
    select rdq.fail(task_id, claim_token, 'http.503', error_class => 'TRANSIENT') from saved"""


def assert_shown(console: Api, count: str, task: object) -> None:
    assert count in in_process("task", "show", task, RDQ_DSN=console.site.dsn).stdout
    assert count in words(visitor(console, "viewer").get(f"/tasks/{task}"))


def test_the_probes_of_recovery_are_counted_in_all(console: Api) -> None:
    outage = Outage(console.site, {None: 1})
    task = outage.value("select task_id from rdq.dead_letters where queue = %s")
    assert "in all" not in in_process("task", "show", task, RDQ_DSN=console.site.dsn).stdout

    outage.until(lambda: console.site.value("select count(*) = 3 from rdq.history(%s)", task))

    assert_shown(console, "1 of 1 (3 in all)", task)


def test_the_attempts_before_progress_are_counted_in_all(console: Api) -> None:
    batch = Incident(console.site, 0)
    task = batch.value("select rdq.submit(%s, 'export', 'x', lane => 'a')")
    batch.value(PROGRESS)
    for _ in range(2):
        console.site.value("select rdq.retry_now(%s)", task)
        batch.value(PROGRESS)

    assert_shown(console, "1 of 8 (3 in all)", task)
