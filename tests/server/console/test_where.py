"""The filter on fields of payloads."""

from tests.support.browsers import visitor, words
from tests.support.letters import letter
from tests.support.servers import Api, Site


def test_a_field_that_no_task_has_is_listed_with_a_warning(console: Api, site: Site) -> None:
    queue, ada = site.queue(), visitor(console, "admin")
    task = letter(site, queue, b'{"n": 1}')
    which = {"queue": queue, "where": "country=(absent)"}
    assert task in ada.get("/dead-letters", params=which).text
    # The second look at the causes comes from the cache.
    for path in ("/dead-letters", "/causes", "/causes", "/runs/redrive/new"):
        page = ada.get(path, params=which).raise_for_status()
        assert words(page).count("no task has the field country") == 1, path
        assert "is refused" not in words(page)
    assert "is refused" in words(ada.get("/runs/purge/new", params=which))
