"""Checkpoints and snoozes in the console."""

import re
from html import unescape

import pytest

from tests.support.browsers import visitor, words
from tests.support.resuming import snoozed, stuck
from tests.support.servers import Api, Site


def test_a_checkpoint_is_text_for_those_who_see_the_whole_payload(console: Api, site: Site) -> None:
    task = stuck(site.db, queue := site.queue(), '["<b>secret</b>", 0.10000000000000000001]')
    ada, path = visitor(console, "operator"), f"/tasks/{task}"
    page = ada.get(path)
    assert "&lt;b&gt;secret" in page.text
    assert "0.10000000000000000001" in page.text
    assert f"rdq-runner task checkpoint {task} --set" in words(page)
    assert "secret" not in visitor(console, "viewer").get(path).raise_for_status().text
    site.value("""select rdq.alter_queue(%s, '{"redact": ["$.pin"]}')""", queue)
    page = ada.get(path)
    assert "The checkpoint is hidden" in words(page)
    assert "secret" not in page.text


def hidden(page: str) -> dict[str, str]:
    """Return the hidden fields of a page, and the digest of what it has shown."""
    found = re.findall(r'(?:type="hidden"|class="primary") name="(\w+)" value="([^"]*)"', page)
    return {name: unescape(value) for name, value in found}


@pytest.mark.parametrize(("answer", "checkpoints"), [("keep", 1), ("clear", 0)])
@pytest.mark.parametrize("many", [False, True])
def test_an_edit_asks_what_becomes_of_the_checkpoint(
    console: Api, site: Site, many: bool, answer: str, checkpoints: int
) -> None:
    task, ada = stuck(site.db, queue := site.queue()), visitor(console, "operator")
    path = f"/runs/redrive/new?queue={queue}" if many else f"/tasks/{task}/edit"
    typed = {"patch" if many else "payload": '{"a": 1}'}
    page = ada.get(path)
    for _ in range(2):
        page = ada.post(path, data=hidden(page.text) | typed)
        assert "Clear it and start over" in words(page)
        assert site.value("select status from rdq.tasks where task_id = %s", task) == "DEAD"
    page = ada.post(path, data=hidden(page.text) | typed | {"checkpoint": answer})
    if many:  # which shows the preview with the answer
        ada.post(path, data=hidden(page.text) | typed | {f"{answer}_checkpoint": "yes"})
    assert site.value("select status from rdq.tasks where task_id = %s", task) == "PENDING"
    assert site.value("select count(*) from rdq.checkpoint(%s)", task) == checkpoints


def test_snoozes_share_a_row_and_bury_no_failure(console: Api, site: Site) -> None:
    task = snoozed(site.db, queue := site.queue(ladder=["1 hour"]), 500)
    ada = visitor(console, "inspector")
    page = ada.get(f"/tasks/{task}")
    assert page.text.count('id="attempt-') == 2
    assert "Attempts 2 to 501 all snoozed" in words(page)
    assert "mail.py" in words(page)
    assert "Released" not in words(page)
    for path in f"/queues/{queue}", f"/lanes?queue={queue}&lane=a":
        assert "snoozed: not ready" in words(ada.get(path))
