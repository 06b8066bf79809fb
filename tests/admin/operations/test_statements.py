"""Statements name their functions in strings, which no type checker reads."""

import ast
from pathlib import Path

from rdq_admin.operations.show_sql import pasteable
from rdq_admin.operations.statements import NULL, call, filtered, json_object
from tests.conftest import Connection

ROOT = Path(__file__).parents[3]
PARAMETERS = """
select proname, coalesce(proargnames[:pronargs], '{}') from pg_proc
where pronamespace = 'rdq'::regnamespace and proname !~ '^_'
"""


def calls_by_name() -> list[tuple[str, set[str]]]:
    """Return the function and the keywords of each such call in the front ends."""
    found = []
    for path in [
        *(ROOT / "extras/rdq_admin/cli").rglob("*.py"),
        *(ROOT / "extras/rdq_server").rglob("*.py"),
    ]:
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            match node:
                case ast.Call(
                    ast.Name(builder) | ast.Attribute(attr=builder),
                    [ast.Constant(str(function)), *_],
                    keywords,
                ) if builder in ("call", "query", "filtered"):
                    names = {each.arg for each in keywords if each.arg}
                    found.append((function, names))
    return found


def test_each_call_names_a_public_function_and_its_parameters(db: Connection) -> None:
    known, calls = db.execute(PARAMETERS).fetchall(), calls_by_name()
    assert len(calls) > 50
    for function, names in calls:
        assert any(function == name and names <= {*has} for name, has in known), (function, names)


def test_none_is_left_out_and_null_is_sent() -> None:
    statement = call("alter_run", run_id="x", per_second=NULL, reason=None)
    assert pasteable(statement) == "select rdq.alter_run(run_id => 'x', per_second => null);"


def test_values_go_to_the_filter_or_beside_it() -> None:
    given = {"queue": "mails", "lane": None, "max_rows": 5}
    assert pasteable(filtered("dlq_list", given, max_rows=6)) == (
        """select * from rdq.dlq_list(filter => '{"queue": "mails"}', max_rows => 6);"""
    )
    assert json_object({"queue": "mails", "lane": None, "until": NULL}).obj == {
        "queue": "mails",
        "until": None,
    }
