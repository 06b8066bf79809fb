"""What a plain PostgreSQL notices of rdq's support for Citus."""

import click
import psycopg
import pytest

from rdq_runner.cli.all_nodes import for_all_nodes
from rdq_runner.schema.migrate import migrate
from rdq_runner.schema.uninstall import holdings
from tests.support.commands import rdq_runner


def test_the_planner_leaves_no_trace_of_the_checks_for_citus(db):
    plan = db.execute("explain verbose select rdq._commit_together(), rdq._called_by_citus()")
    assert "Output: true, false" in [line.strip() for (line,) in plan]


def test_cluster_install_says_what_to_run_on_one_server(database):
    done = rdq_runner("cluster", "install", RDQ_DSN=database)
    assert done.returncode == 1
    assert "has no Citus: on one server, run rdq-runner migrate" in done.stderr


def test_spread_needs_a_front(database):
    done = rdq_runner("cluster", "spread", "q", RDQ_DSN=database)
    assert done.returncode == 1
    assert "run rdq-runner cluster install" in done.stderr


def test_what_looks_like_a_front_is_neither_migrated_nor_browsed(database, db):
    db.execute("create table rdq.spread (queue text)")
    with pytest.raises(psycopg.Error, match="rdq-runner cluster install"):
        migrate(database, reload=True)
    assert "--all-nodes" in rdq_runner("dlq", "list", RDQ_DSN=database).stderr
    assert "rdq-runner doctor --all-nodes" in rdq_runner("doctor", RDQ_DSN=database).stdout


def test_uninstall_says_that_the_nodes_of_a_front_keep_their_tasks(bare):
    with psycopg.connect(bare) as db:
        db.execute("create schema rdq; create table rdq.spread (queue text)")
    assert "Each node keeps its rdq and its tasks" in str(holdings(bare))


@pytest.mark.parametrize(
    ("advice", "expected"),
    [
        ("run rdq-runner migrate", "run rdq-runner cluster install"),
        ("rdq-runner dlq groups --queue q", "rdq-runner dlq groups --all-nodes --queue q"),
        (
            "rdq-runner lane resume q 'rdq-runner audit'",
            "rdq-runner lane resume --all-nodes q 'rdq-runner audit'",
        ),
        ("rdq-runner top", "rdq-runner top"),
    ],
)
def test_the_advice_of_a_worker_of_citus_works_on_the_coordinator(advice, expected):
    with click.Context(click.Command("doctor")) as context:
        context.params["nodes"] = []
        assert for_all_nodes(advice) == expected
