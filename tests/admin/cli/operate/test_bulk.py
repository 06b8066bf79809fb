"""Picked tasks, a change of pace, purges in the background, and pages of tasks."""

import json
from typing import Any

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.crowds import submit_crowd
from tests.support.dead_letters import Dead
from tests.support.letters import ERROR


def answer(rdq: Rdq, line: str) -> Any:
    return json.loads(rdq(*line.split(), "--json").stdout)


def test_tasks_from_a_list_can_be_redriven_and_purged(rdq: Rdq, dead: Dead) -> None:
    dead.letters(5)
    first = answer(rdq, "task list payments DEAD --limit 2")
    rest = rdq("task", "list", "payments", "DEAD", "--after", first[-1]["page"], "--json")
    picked = " ".join(f"--task {row['task_id']}" for row in first)
    assert answer(rdq, f"dlq redrive {picked} --yes")["done"] == 2
    third = json.loads(rest.stdout)[0]["task_id"]
    assert answer(rdq, f"dlq purge {picked} --task {third} --yes")["done"] == 1
    assert dead.count() == 2


def test_the_pace_of_a_redrive_can_be_changed_and_lifted(rdq: Rdq, dead: Dead) -> None:
    dead.letters(30)
    run = answer(rdq, "dlq redrive --all --per-second 0.001 --yes")["run_id"]
    assert answer(rdq, f"runs alter {run} --per-second 5")["options"]["per_second"] == 5
    assert "per_second" not in answer(rdq, f"runs alter {run} --unpaced")["options"]


def test_a_purge_in_the_background_can_be_listed_and_cancelled(
    rdq: Rdq, db: Connection, dead: Dead
) -> None:
    submit_crowd(db, "payments", 1002, error=ERROR)
    run = answer(rdq, "dlq purge --all --background --yes")["run_id"]
    assert [row["state"] for row in answer(rdq, "runs list --verb purge")] == ["RUNNING"]
    assert answer(rdq, f"runs cancel {run}")["state"] == "CANCELLED"
    assert dead.count() == 2
