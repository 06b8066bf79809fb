"""What a plain PostgreSQL notices of rdq's support for Citus."""

import psycopg
import pytest

from rdq_runner.schema.migrate import migrate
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
