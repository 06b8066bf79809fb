"""KEDA's query asks for runners when they have something to do, and for none otherwise."""

from typing import Final

import psycopg
import pytest

from tests.deploy.conftest import Role, manifests
from tests.support.documents import statements
from tests.support.queues import Queue

QUERY: Final[str] = manifests("keda.yaml")[0]["spec"]["triggers"][0]["metadata"]["query"]

BACKLOG: Final = "select rdq.submit('q', 'h', '') from generate_series(1, 20)"
LANE: Final = "select rdq.submit('q', 'h', '', lane => 'a') from generate_series(1, 20)"
CLAIM: Final = "select rdq.claim('{q}', 'tester', 8)"
FAIL: Final = "select rdq.fail(task_id, claim_token, 'E') from rdq.claim('{q}', 'tester', 20)"
SLOW_REDRIVE: Final = """select rdq.start_run('redrive', '{"handler": "h"}',
    '{"per_second": 0.001, "slow_start": false}')"""

Story = tuple[dict[str, object], list[tuple[str, int]]]
"""The settings of the queue; then statements, each with the demand after it."""

STORIES: Final[dict[str, Story]] = {
    "a backlog doubles the runners": ({}, [(BACKLOG, 1), (CLAIM, 17), (CLAIM, 20), (CLAIM, 20)]),
    "a later task counts shortly before its time": (
        {},
        [
            ("select rdq.submit('q', 'h', '', run_at => now() + interval '1 hour')", 0),
            ("select rdq.submit('q', 'h', '', run_at => now() + interval '50 seconds')", 1),
        ],
    ),
    "a paused queue needs a runner for expired leases and deadlines": (
        {},
        [
            (f"{BACKLOG}; {CLAIM}; select rdq.pause_queue('q')", 8),
            ("update rdq.lease set expires_at = now()", 8),
            ("select rdq.tick()", 0),
            ("update rdq.due set give_up_at = now()", 1),
            ("select rdq.tick()", 0),
        ],
    ),
    "a full queue does not ask for its backlog": ({"max_running": 2}, [(BACKLOG, 1), (CLAIM, 5)]),
    "a full lane asks for what runs": ({"lane_max_running": 2}, [(LANE, 1), (CLAIM, 2)]),
    "a paused lane needs nobody": (
        {},
        [
            (f"select rdq.pause_lane('q', 'a'); {LANE}; {CLAIM}", 0),
            ("select rdq.resume_lane('q', 'a')", 1),
        ],
    ),
    "a lane behind a dead letter needs nobody, and hides no other work": (
        {"lane_order": "strict", "max_attempts": 1},
        [(LANE, 1), (f"{FAIL}; {CLAIM}", 0), (BACKLOG, 1)],
    ),
    "an open breaker needs a runner for its probe": (
        {"breaker": {"sample": 5, "cooldown": "50 seconds"}, "max_attempts": 1},
        [(f"{LANE}; {LANE}", 1), (f"{FAIL}; {CLAIM}", 1)],
    ),
    "a slow redrive needs a runner between its tasks": (
        {"max_attempts": 1},
        [
            (f"{BACKLOG}; {FAIL}", 0),
            (f"{SLOW_REDRIVE}; {FAIL}", 1),
            ("select rdq.pause_run(run_id) from rdq.runs", 0),
        ],
    ),
    "an old count hides no new task": (
        {},
        [
            (
                "insert into rdq.queue_count (counted_at, took, counts)"
                " select now(), '1 minute', jsonb_agg(c) from rdq._queue_counts c",
                0,
            ),
            (BACKLOG, 1),
        ],
    ),
}


@pytest.mark.parametrize("story", STORIES.values(), ids=list(STORIES))
def test_a_viewer_sees_the_demand(story: Story, queue: Queue, role: Role) -> None:
    settings, steps = story
    queue.alter(**settings)
    with psycopg.connect(role("viewer"), autocommit=True) as keda:
        # After a change of the settings, a claim has to look at the lanes once.
        for statement, demand in [(CLAIM, 0), *steps]:
            queue.db.execute(statement)
            assert keda.execute(QUERY.replace("payments", "q")).fetchall() == [(demand,)], statement


def test_the_page_shows_the_query_of_the_manifest() -> None:
    assert QUERY in statements("docs/operate/deploy.md")
