"""A checkpoint and a snooze, each against the other features. An empty cell fails."""

from collections.abc import Iterator
from contextlib import closing
from inspect import signature

import pytest

from proof.outages.clock import Clock
from proof.outages.databases import Databases
from tests.sql.resume import checkpoint, snooze
from tests.sql.resume.queues import Queue, SimulatedQueue
from tests.sql.resume.table import Story
from tests.support.invariants import assert_conserved

TABLE = {"checkpoint": checkpoint.row, "snooze": snooze.row}


def the_cell_has_no_story() -> None:
    pytest.fail("say in a story what happens when these two meet")


@pytest.mark.slow
@pytest.mark.parametrize(
    "story",
    [
        pytest.param(story, id=f"{call}-{feature}-{story.__name__}")
        for call, row in TABLE.items()
        for feature, stories in row.cells.items()
        for story in stories or [the_cell_has_no_story]
    ],
)
def test_each_cell_holds(story: Story, request: pytest.FixtureRequest) -> None:
    story(*map(request.getfixturevalue, signature(story).parameters))


@pytest.fixture(scope="module")
def databases(server_dsn: str) -> Iterator[Databases]:
    with closing(Databases(server_dsn)) as made:
        yield made


@pytest.fixture
def q(databases: Databases) -> Iterator[Queue]:
    """The stories share a session, which plans each query once."""
    with databases.empty() as db:
        yield SimulatedQueue(db, Clock(db))
        assert_conserved(db)
