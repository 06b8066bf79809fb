"""A checkpoint and a snooze, each against the other features. An empty cell fails."""

from collections.abc import Callable, Iterator
from contextlib import closing
from inspect import signature

import pytest

from proof.outages.clock import Clock
from proof.outages.databases import Databases
from tests.conftest import Connection
from tests.runner.schema.releases import Release
from tests.sql.resume import checkpoint, snooze
from tests.sql.resume.queues import MixedFleet, Queue, SimulatedQueue
from tests.sql.resume.table import Story
from tests.support.invariants import assert_conserved

TABLE = {"checkpoint": checkpoint.row, "snooze": snooze.row}
RELEASE_0_6_0 = "000209fb"
"""The last release that knows neither call."""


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


@pytest.fixture
def fleet(db: Connection, database: str, release_of: Callable[[str], Release]) -> Iterator[Queue]:
    yield MixedFleet(db, database, release_of(RELEASE_0_6_0))
    assert_conserved(db)
