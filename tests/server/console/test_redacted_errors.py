"""Pages say what they withhold of an error, and say nothing to those who see it whole."""

import pytest

from tests.support.browsers import visitor, words
from tests.support.letters import letter
from tests.support.servers import Api

WITHHELD = "are withheld. Admins see them, as do inspectors in queues without redact."
ONLY_SEEN = "matches only what you see of an error"


def refused(console: Api, queue: str, status: int = 422) -> str:
    message = f"{status} Client Error: No for url: https://bank.example/cards/kim"
    stack = (
        "Traceback (most recent call last):\n"
        '  File "/srv/rdq_runner/tasks/attempts.py", line 52, in attempt\n    run(task)\n'
        '  File "/srv/shop.py", line 11, in charge\n    post(card)\n'
        f"requests.HTTPError: {message}\n"
    )
    error = {"type": "requests.HTTPError", "message": message, "stack": stack}
    return letter(console.site, queue, **error, detail={"status": status, "body": "not kim"})


@pytest.mark.parametrize(
    ("capability", "redact", "what"),
    [
        ("viewer", [], "stacks, services' answers and values in messages"),
        ("operator", ["$.card"], "services' answers, values in messages and all but a stack's"),
        ("operator", [], None),
        ("admin", ["$.card"], None),
    ],
)
def test_each_page_with_an_error_says_once_what_is_withheld(console, capability, redact, what):
    queue = console.site.queue(redact=redact)
    task, client = refused(console, queue), visitor(console, capability, queues=[queue])
    cause = console.site.value("select fingerprint from rdq.dead_letters where queue = %s", queue)
    for path in (f"/tasks/{task}", f"/causes/{cause}"):
        shown = words(client.get(path))
        assert shown.count(WITHHELD) == shown.count(f"so {what}") == bool(what)
        assert ("Answer 422: not kim" in shown, "kim" in shown) == (not what, not what)
        assert ("post(card)" in shown) == (capability != "viewer")
        assert not any(text in shown for text in ("rdq_redacted", "run(task)", "has no stack."))
    paths = ["/", "/causes", "/dead-letters", "/archive", f"/queues/{queue}?status=DEAD"]
    paths += [f"/tasks/{task}/compare"]
    if capability != "viewer":
        paths += [f"/runs/redrive/new?queue={queue}", f"/tasks/{task}/edit"]
    for path in paths:
        shown = words(client.get(path))
        assert (shown.count(WITHHELD), ONLY_SEEN in shown) == (bool(what), False), path
    for path in ("/search", "/search?term=kim", "/dead-letters?message=kim"):
        assert (ONLY_SEEN in words(client.get(path))) == bool(what), path


def test_a_viewer_tells_causes_apart_by_their_status(console):
    queue = console.site.queue()
    for status in (410, 422):
        refused(console, queue, status)
    # The same counts are in the server's cache by then.
    assert "kim" in words(visitor(console, "operator").get(f"/causes?queue={queue}"))
    shown = words(visitor(console, "viewer").get(f"/causes?queue={queue}"))
    assert "requests.HTTPError 410 in charge" in shown
    assert "requests.HTTPError 422 in charge" in shown
    assert "kim" not in shown


def test_only_a_page_that_may_show_the_redacted_queue_has_the_line(console):
    plain, redacted = console.site.queue(), console.site.queue(redact=["$.card"])
    client = visitor(console, "operator", queues=[plain, redacted])
    for queue, has_line in ((plain, False), (redacted, True), ("", True)):
        assert (WITHHELD in words(client.get(f"/dead-letters?queue={queue}"))) == has_line
