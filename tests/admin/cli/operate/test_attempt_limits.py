"""A command that sets max_attempts says if ambiguous_attempts ends a task earlier."""

from pathlib import Path
from uuid import uuid4

import pytest
from psycopg.conninfo import make_conninfo

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection


def test_create_alter_and_apply_warn_and_name_the_setting(rdq: Rdq, tmp_path: Path) -> None:
    (file := tmp_path / "rdq.toml").write_text("[queues.r]\nmax_attempts = 25\n")
    for done in (
        rdq("queue", "create", "q", "max_attempts=25"),
        rdq("queue", "alter", "q", "max_attempts=25", "--json"),
        rdq("queue", "alter", "q", "ladder=[1, 2, 3, 4, 5, 6]"),
        rdq("apply", "--config", file, "--dry-run", exits=3),
        rdq("apply", "--config", file),
    ):
        assert done.stderr.count("ends a task after 5 attempts") == 1
        assert "ambiguous_attempts to 25" in done.stderr
    assert rdq("queue", "alter", "q", "lease=60").stderr == ""


@pytest.mark.parametrize(
    "settings",
    [
        ["max_attempts=5"],
        ["max_attempts=25", "ambiguous_attempts=25"],
        ["max_attempts=25", "ambiguous_attempts=1"],
        ["max_attempts=25", 'error_rules=[{"match": "*", "class": "TRANSIENT"}]'],
    ],
)
def test_a_schedule_that_means_what_it_says_gets_no_warning(rdq: Rdq, settings: list[str]) -> None:
    assert rdq("queue", "create", "q", *settings).stderr == ""


def test_submit_warns_even_a_role_that_cannot_see_the_queue(
    rdq: Rdq, db: Connection, database: str
) -> None:
    rdq("queue", "create", "q", "ambiguous_attempts=7")
    submit = ("submit", "q", "h", "1", "--max-attempts")
    assert "after 7 attempts" in rdq(*submit, 25).stderr
    assert rdq(*submit, 7).stderr == ""
    role = f"rdq_role_{uuid4().hex}"
    db.execute(f"create role {role}; select rdq.grant_access('{role}', 'producer')")
    try:
        producer = make_conninfo(database, options=f"-c role={role}")
        assert "ambiguous_attempts" in rdq(*submit, 25, "--dsn", producer).stderr
    finally:
        db.execute(f"drop owned by {role}; drop role {role}")
