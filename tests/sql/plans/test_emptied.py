"""Runs beside a table that was emptied and then analyzed, and that no vacuum has seen.

The planner believes that it has no rows, and so finds each of its indexes as good as any other.
"""

from typing import Any

import psycopg

from tests.support import pages

SIZE = 8_000
ALL = """'{"queue": "q"}'"""
LISTED = "task_ids => array(select id from rdq.task)"


def test_each_task_costs_a_few_pages_when_the_dead_letters_were_all_archived(
    db: psycopg.Connection[Any],
) -> None:
    def carry_out(arguments: str) -> None:
        db.execute(f"select rdq.start_run({arguments}, max_tasks => {SIZE})")
        assert db.execute("select done from rdq.runs limit 1").fetchone() == (SIZE,)

    def pages_each(query: str) -> float:
        with pages.counted(db) as touched:
            db.execute(query)
        return touched.pages / SIZE

    pages.stop_autovacuum(db)
    db.execute("select rdq.create_queue('q')")
    db.execute(
        "select count(*) from rdq.submit_many('q', %s::text[], %s::text[])",
        [["h"] * SIZE, ["x"] * SIZE],
    )
    carry_out(f"'cancel', {ALL}")
    carry_out(f"'archive', {ALL}")
    db.execute("analyze rdq.dead, rdq.archived")

    assert pages_each(f"select rdq.preview_run('restore', {ALL})") < 5
    assert pages_each(f"select rdq.preview_run('cancel', {LISTED})") < 30
    assert pages_each(f"select rdq.preview_run('purge', {LISTED})") < 60
    purge = """'purge', '{"queue": "q", "states": ["archived"]}'"""
    assert pages_each(f"select rdq.start_run({purge}, max_tasks => {SIZE})") < 90
    assert db.execute("select count(*) from rdq.task").fetchone() == (0,)
