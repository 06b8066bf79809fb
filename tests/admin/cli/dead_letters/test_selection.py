"""A preview shows what one fingerprint hides, and a lane or a message selects a part of it."""

import json

import pytest

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection

PARTNERS = """
select rdq.create_queue('hooks');
select rdq.submit('hooks', 'notify', 'x', lane => p.lane, error => jsonb_build_object(
  'type', 'HTTPStatusError', 'class', 'PERMANENT',
  'message', format('Client error %s for url https://%s.test/orders/%s', p.answer, p.lane, n)))
from (
  values ('acme', '410 Gone', 105), ('globex', '422 Unprocessable', 20),
    ('hooli', '422 Unprocessable', 3)
) p (lane, answer, tasks), generate_series(1, p.tasks) n;
update rdq.dead set fingerprint = repeat('a', 16);
"""


@pytest.fixture(autouse=True)
def _partners(db: Connection) -> None:
    db.execute(PARTNERS)


@pytest.mark.parametrize("command", ["groups", "purge --all --yes", "purge --all --dry-run"])
def test_a_group_shows_its_messages_and_lanes(rdq: Rdq, command: str) -> None:
    shown = rdq("dlq", *command.split(), exits=3 if "dry" in command else 0).output
    assert "105  Client error 410 Gone for url <*>\n" in shown
    assert " 23  Client error 422 Unprocessable for url <*>\n" in shown
    assert "lanes  acme (105), globex (20), hooli (3)\n" in shown


def test_a_purge_and_a_redrive_take_only_their_lane_or_message(rdq: Rdq) -> None:
    rdq("dlq", "purge", "--message", "410 Gone", "--batch", 50, "--yes")
    rdq("dlq", "redrive", "--lane", "globex", "--no-slow-start", "--yes")
    totals = json.loads(rdq("dlq", "groups", "--by", "lane", "--json").stdout)
    assert [(row["name"], row["count"]) for row in totals] == [("hooli", 3)]


def test_an_empty_message_does_not_select_everything(rdq: Rdq) -> None:
    refused = rdq("dlq", "purge", "--message", "", "--yes", exits=1)
    assert "message has 0 characters" in refused.stderr


def test_tasks_without_a_lane_are_counted(rdq: Rdq, db: Connection) -> None:
    db.execute("""
        select rdq.submit('hooks', 'notify', 'x', error => '{"type": "E", "class": "PERMANENT"}');
        update rdq.dead set fingerprint = repeat('a', 16)""")
    assert "\n(no lane)  " in rdq("dlq", "groups", "--by", "lane").stdout
    lanes = "hooli (3), and 1 without a lane\n"
    assert lanes in rdq("dlq", "archive", "--all", "--yes").stderr
    assert lanes in rdq("dlq", "archived").stderr


def test_a_message_that_finds_nothing_gets_a_hint(rdq: Rdq) -> None:
    assert "wildcard" in rdq("dlq", "list", "--message", "url <*>").stderr
    assert "wildcard" in rdq("dlq", "purge", "--message", "url <*>", "--yes", exits=4).stderr
    assert "wildcard" not in rdq("dlq", "list", "--lane", "nobody").stderr


def test_a_cause_does_not_replace_the_fingerprints_that_are_given(rdq: Rdq) -> None:
    words = f"dlq purge --queue hooks --cause {'a' * 16} --fingerprints {'b' * 16} --yes"
    assert "cannot be combined" in rdq(*words.split(), exits=2).stderr


def test_a_second_lane_or_message_is_refused(rdq: Rdq) -> None:
    for words in ("dlq purge --lane acme --lane hooli", "retry-now --message a --message b"):
        assert "only once" in rdq(*words.split(), "--yes", exits=2).stderr
