"""The values and filters that the commands offer are those of the database."""

import re
from typing import get_args

import pytest

from rdq_admin.operations.runs import VERBS
from rdq_runner.database.enumerations import (
    AUDIT_ACTIONS,
    DEAD_REASONS,
    REDRIVE_STATES,
    STORED_ACTIONS,
)
from rdq_runner.schema import schema_files
from rdq_runner.tasks.outcomes import ErrorClass
from tests.conftest import Connection


@pytest.mark.parametrize(
    ("table", "column", "values"),
    [
        ("rdq.dead", "reason", DEAD_REASONS),
        ("rdq.run", "state", REDRIVE_STATES),
        ("rdq.attempt", "error_class", get_args(ErrorClass)),
    ],
)
def test_the_values_of_a_column_are_those_of_its_check(
    db: Connection, table: str, column: str, values: tuple[str, ...]
) -> None:
    [(check,)] = db.execute(
        """
        select pg_get_constraintdef(c.oid)
        from pg_constraint c
        join pg_attribute a on a.attrelid = c.conrelid and c.conkey = array[a.attnum]
        where c.contype = 'c' and c.conrelid = %s::regclass and a.attname = %s
        """,
        [table, column],
    ).fetchall()
    assert sorted(re.findall(r"'(\w+)'", check)) == sorted(values)


def test_every_action_that_the_audit_records_can_be_chosen() -> None:
    functions = "".join(path.read_text() for path in schema_files.SQL.rglob("*.sql"))
    assert set(re.findall(r"_audit\('(\w+)'", functions)) <= set(AUDIT_ACTIONS)
    # Some are joined from a verb and a word.
    named = {*re.findall(r"'(\w+)'", functions)}
    named |= {f"{event}_{verb}" for event in named for verb in VERBS}
    named |= {f"{verb}_many" for verb in VERBS}
    assert {*AUDIT_ACTIONS} - named <= {*STORED_ACTIONS}
