"""A task whose history fits into no envelope is shown, and an export names it."""

from tests.support.browsers import visitor, words
from tests.support.letters import letter
from tests.support.servers import Api, Site

LENGTHEN = """
    insert into rdq.attempt (
      task_id, attempt_no, life, queue, outcome, error_class, stack, started_at, finished_at
    )
    select t.id, n, 0, t.queue, 'FAILED', 'TRANSIENT', s.key, now(), now()
    from rdq.task t, rdq._store_stack(t.queue, repeat('a frame ', 8192), null) s (key),
      generate_series(2, 4200) n
    where t.id = %s
    """


def test_its_page_opens_and_the_export_says_which_it_is(console: Api, site: Site) -> None:
    task = letter(site, queue := site.queue())
    site.value(f"with added as ({LENGTHEN}) select 1", task)
    ada = visitor(console, "operator")
    assert ada.get(f"/tasks/{task}").status_code == 200
    refused = ada.get(f"/dead-letters/export.jsonl?queue={queue}")
    assert refused.status_code == 409
    assert str(task) in words(refused)
