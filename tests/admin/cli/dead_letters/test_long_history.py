"""A task whose history fits into no envelope can be worked with, and hides no other."""

import json
from pathlib import Path

import pytest

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection

SUBMIT = """
    select rdq.submit('q', 'h', %s::text,
      error => jsonb_build_object('class', 'PERMANENT', 'stack', repeat(%s, 8192)))::text
    """
REPEAT = """
    insert into rdq.attempt (
      task_id, attempt_no, life, queue, outcome, error_class, stack, started_at, finished_at
    )
    select task_id, n, 0, queue, case when n > 4200 then 'RELEASED' else outcome end,
      case when n <= 4200 then error_class end, case when n <= 4200 then stack end, now(), now()
    from rdq.attempt, generate_series(2, 4250) n
    """


@pytest.fixture
def long(db: Connection) -> str:
    db.execute("select rdq.create_queue('q')")
    [(task,)] = db.execute(SUBMIT, ["order 7", "a frame "])
    db.execute(REPEAT)
    return str(task)


def test_it_is_shown_explained_and_redriven(rdq: Rdq, long: str) -> None:
    assert rdq("dlq", "show", long, "--payload").stdout == "order 7"
    shown = rdq("dlq", "show", long).stdout
    assert "4250" in shown.replace(",", "")
    assert "a frame" in shown
    assert f"task {long} is too large" in rdq("dlq", "show", long, "--json", exits=1).stderr
    assert "DEAD" in rdq("task", "why", long).stdout
    assert "PENDING" in rdq("dlq", "redrive", long, "--payload", "order 8").stdout


def test_an_export_has_the_others_and_names_it(
    rdq: Rdq, db: Connection, long: str, tmp_path: Path
) -> None:
    assert rdq("dlq", "export", "--queue", "q", exits=1).stdout == ""
    [(other,)] = db.execute(SUBMIT, ["other", ""])
    done = rdq("dlq", "export", "--queue", "q", "--output", file := tmp_path / "kept", exits=1)
    assert long in done.stderr
    assert [json.loads(line)["id"] for line in file.read_text().splitlines()] == [other]
