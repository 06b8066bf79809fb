"""The tests and the demos use today's entrances; pgtap_tests/compat tests the older ones."""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
COMPAT = ROOT / "pgtap_tests/compat"
# These go through the public functions, old and new.
OF_EVERY_FUNCTION = {
    "calls.psql",
    "each_function_of_operators_and_admins_leaves_one_row.sql",
    "every_call_in_every_state.sql",
    "help_lists_what_is_public_and_not_superseded.sql",
    "no_collation_leads_into_another_queue.sql",
}
# The Python tests whose SQL may name what is superseded.
OF_OLDER_ENTRANCES = {
    # They go through every function, or hold a released route, option or output to its function.
    "acceptance/test_entrances.py",
    "admin/cli/operate/test_copied_names.py",
    "admin/operations/test_limits.py",
    "server/api/test_openapi.py",
    "sql/races/test_open_transactions.py",
    "sql/races/test_rights.py",
    "support/scenes.py",
    "surface/outputs.py",
    # They begin on the schema of an older release.
    "runner/schema/test_releases.py",
    "runner/schema/test_under_load.py",
    # They test a canary, which only the older calls start.
    "admin/cli/development/test_until_idle.py",
    "admin/cli/test_night.py",
    "admin/cluster/citus/test_front.py",
    "brokers/test_redis.py",
    "sql/races/test_idle.py",
    # They test the results, plans and locks of older calls that are more than wrappers.
    "sql/model/lanes.py",
    "sql/model/operators.py",
    "sql/plans/test_looks.py",
    "sql/plans/test_redrive_progress.py",
    "sql/plans/test_retrying.py",
    "sql/races/batches.py",
    "sql/races/test_archive.py",
    "sql/races/test_purge.py",
    "sql/races/test_retry_now.py",
}
# A function is known by its parenthesis: dead_letters is also a view of today, and redrive_where an
# action of the audit.
SUPERSEDED = {
    name: re.compile(rf"(?<!\w)(?<!pg_temp\.){name}\(" if kind == "function" else rf"rdq\.{name}\b")
    for file in ROOT.glob("sql/compat/*.sql")
    for kind, name in re.findall(r"replace (function|view) rdq\.(\w+)", file.read_text("utf-8"))
}


def named_in(file: Path) -> set[str]:
    text = file.read_text("utf-8")
    if file.suffix == ".py":  # its SQL is in its strings; a method may have the same name
        nodes = ast.walk(ast.parse(text))
        text = "\n".join(str(n.value) for n in nodes if isinstance(n, ast.Constant))
    return {name for name, use in SUPERSEDED.items() if name in text and use.search(text)}


def test_no_demo_and_no_other_pgtap_file_names_what_is_superseded():
    files = [*ROOT.glob("pgtap_tests/**/*.*sql"), *ROOT.glob("tools/demo/**/*.py")]
    found = {
        file.name: names
        for file in files
        if COMPAT not in file.parents and (names := named_in(file))
    }
    assert found.keys() == OF_EVERY_FUNCTION, found


def test_no_other_python_test_names_what_is_superseded():
    tests = ROOT / "tests"
    found = {file.relative_to(tests).as_posix() for file in tests.rglob("*.py") if named_in(file)}
    assert found == OF_OLDER_ENTRANCES


def test_each_superseded_function_and_view_keeps_a_test():
    tested = {name for file in COMPAT.rglob("*.sql") for name in named_in(file)}
    assert {name for name in SUPERSEDED.keys() - tested if not name.startswith("_")} == set()
