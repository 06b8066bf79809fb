"""A cause's page leads from what its tasks share to a patched redrive; a lane's page cancels."""

from tests.support.browsers import visitor, words
from tests.support.incidents import Incident, link, send

LETTERS = """
    select rdq.submit(%s, 'charge', jsonb_build_object('card', 'secret',
      'currency', case when n <= 45 then '<b>NOR' else 'NOK' end),
      error => '{"type": "Refused", "class": "PERMANENT"}')
    from generate_series(1, 50) n
    """


def test_only_a_patch_whose_difference_was_shown_is_sent(console):
    incident, ada = Incident(console.site, 0, redact=["$.card"]), visitor(console, "operator")
    incident.value(LETTERS)
    cause = incident.value("select cause from rdq.causes where queue = %s")
    path = f"/causes/{cause}?queue={incident.queue}"
    assert "NOR" not in visitor(console, "viewer").get(path).text
    narrowed = ada.get(link(ada.get(path), r"\$.currency = "))
    assert "<b>" not in narrowed.text
    preview = ada.get(link(narrowed, "Preview redrive of 45"))
    assert "must be a JSON object" in words(send(ada, preview, "Start", patch="[]"))
    shown = send(ada, preview, "Start", patch='{"currency": "NKR"}')
    assert "What the patch changes" in words(shown)
    assert "secret" not in shown.text
    shown = send(ada, shown, "Start the patched", patch='{"currency": "SEK"}')
    assert incident.runs() == []

    run = send(ada, shown, "Start the patched")
    patched = """select count(*) from rdq.tasks join rdq.payloads using (task_id)
      where queue = %s and payload = '{"card": "secret", "currency": "SEK"}'"""
    assert (incident.runs(), incident.value(patched)) == ([(45,)], 10)
    assert "SEK" in words(run)
    assert "SEK" not in visitor(console, "viewer").get(run.url).text
    send(ada, run, "Revert the redrive")
    assert (incident.dead(), incident.value(patched)) == (50, 0)


def test_a_lane_cancels_the_tasks_that_waited_when_it_was_shown(console):
    incident, ada = Incident(console.site, 0), visitor(console, "operator")
    submit = "select rdq.submit(%s, 'h', 'x', lane => %s)"
    first, _ = incident.value(submit, "acme"), incident.value(submit, "other")
    page = ada.get(f"/lanes?queue={incident.queue}&lane=acme")
    incident.value(submit, "acme")
    assert f'href="/tasks/{first}"' in page.text
    preview = ada.get(link(page, "Cancel what waits"))
    assert "Cancelled 1 Not" in words(send(ada, preview, "Cancel 1", reason="gone"))
    assert incident.value("select task_id from rdq.dead_letters where queue = %s") == first
