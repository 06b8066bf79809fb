"""Any calls in any order: the database does what the model says."""

from collections.abc import Iterator
from contextlib import closing
from typing import Any

import psycopg
import pytest
from hypothesis.stateful import run_state_machine_as_test

from proof.outages.databases import Databases
from tests.sql.model.database import Database
from tests.sql.model.lanes import Lanes
from tests.sql.model.operators import Operators
from tests.sql.model.producers import Producers
from tests.sql.model.profile import ASKED, run
from tests.sql.model.resuming import Resuming
from tests.support.marks import thorough


@pytest.fixture(scope="module")
def db(server_dsn: str) -> Iterator[psycopg.Connection[Any]]:
    """A session with a simulated clock, so that an example goes the same way on any machine."""
    with closing(Databases(server_dsn)) as databases, databases.empty() as session:
        Database(session).put_back_for_longer()
        yield session


@pytest.mark.slow
@pytest.mark.timeout(600 + ASKED)  # hypothesis makes a failing sequence shorter for minutes
@pytest.mark.parametrize("examples", [20, *thorough([80], reason="repeats: more examples")])
def test_any_calls_in_any_order_do_what_the_model_says(
    db: psycopg.Connection[Any], examples: int
) -> None:
    class Tasks(Producers, Resuming, Operators):
        connection = db

    run_state_machine_as_test(Tasks, settings=run(examples, steps=60))


@pytest.mark.slow
@pytest.mark.timeout(600 + ASKED)
def test_lanes_start_all_that_may_start_and_nothing_else(db: psycopg.Connection[Any]) -> None:
    class Tasks(Lanes):
        connection = db

    run_state_machine_as_test(Tasks, settings=run(20, steps=60))
