"""Checkpoints and snoozes in the console."""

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
    review = ada.post(f"{path}/edit", data={"if_life": 0, "payload": '{"a": 1}'})
    assert "has a checkpoint, which is kept" in words(review)
    assert "secret" not in visitor(console, "viewer").get(path).raise_for_status().text
    site.value("""select rdq.alter_queue(%s, '{"redact": ["$.pin"]}')""", queue)
    page = ada.get(path)
    assert "The checkpoint is hidden" in words(page)
    assert "secret" not in page.text


def test_snoozes_share_a_row_and_bury_no_failure(console: Api, site: Site) -> None:
    task = snoozed(site.db, queue := site.queue(ladder=["1 hour"]), 500)
    ada = visitor(console, "viewer")
    page = ada.get(f"/tasks/{task}")
    assert page.text.count('id="attempt-') == 2
    assert "Attempts 2 to 501 all snoozed" in words(page)
    assert "mail.py" in words(page)
    assert "Released" not in words(page)
    for path in f"/queues/{queue}", f"/lanes?queue={queue}&lane=a":
        assert "snoozed: not ready" in words(ada.get(path))
