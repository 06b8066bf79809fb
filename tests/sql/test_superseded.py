"""The pgTAP files and the demos use today's entrances; pgtap_tests/compat tests the older ones."""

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
# A function is known by its parenthesis: dead_letters is also a view of today, and redrive_where an
# action of the audit.
SUPERSEDED = {
    name: re.compile(rf"(?<!\w)(?<!pg_temp\.){name}\(" if kind == "function" else rf"rdq\.{name}\b")
    for file in ROOT.glob("sql/compat/*.sql")
    for kind, name in re.findall(r"replace (function|view) rdq\.(\w+)", file.read_text("utf-8"))
}


def named_in(file: Path) -> set[str]:
    text = file.read_text("utf-8")
    return {name for name, use in SUPERSEDED.items() if name in text and use.search(text)}


def test_no_demo_and_no_other_pgtap_file_names_what_is_superseded():
    files = [*ROOT.glob("pgtap_tests/**/*.*sql"), *ROOT.glob("tools/demo/**/*.py")]
    found = {
        file.name: names
        for file in files
        if COMPAT not in file.parents and (names := named_in(file))
    }
    assert found.keys() == OF_EVERY_FUNCTION, found


def test_each_superseded_function_and_view_keeps_a_test():
    tested = {name for file in COMPAT.rglob("*.sql") for name in named_in(file)}
    assert {name for name in SUPERSEDED.keys() - tested if not name.startswith("_")} == set()
