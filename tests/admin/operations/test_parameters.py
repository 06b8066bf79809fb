"""The filters and options that the interfaces offer are those of the database."""

import pytest

from rdq_admin.operations.filter_keys import FILTERS, OF_RETRYING
from rdq_admin.operations.runs import OPTIONS
from tests.conftest import Connection
from tests.support.command_tree import EVERYTHING

# Of its preview, which the command makes itself.
SEEN = {"seen_at", "seen_count"}
# Only a dead letter has these, and retry-now takes none.
OF_DEAD_LETTERS = {"states", "dead_reason", "redrive_id", "patch", "out_of_order"}
OF_DEAD_LETTERS |= {"to_queue", "to_handler", "to_handler_version", "clear_checkpoint"}
OF_DEAD_LETTERS |= {"keep_checkpoint", "expired"}


def test_python_lists_the_filters_and_options_of_sql(db: Connection) -> None:
    rows = db.execute("select part, name, kind, verbs from rdq.run_parameters()")
    assert {(part, name, kind, frozenset(verbs)) for part, name, kind, verbs in rows} == {
        (part, each.name, each.kind, frozenset(each.verbs))
        for part, parameters in (("filter", FILTERS), ("option", OPTIONS))
        for each in parameters
    }


def test_python_knows_which_keys_retrying_tasks_take(db: Connection) -> None:
    keys = db.execute("select key from rdq._filter_keys() where of_retrying")
    assert {*OF_RETRYING} == {key for (key,) in keys}


@pytest.mark.parametrize(
    ("command", "verb", "lacks"),
    [
        ("dlq redrive", "redrive", SEEN),
        ("lane redrive", "redrive", SEEN),
        ("retry-now", "redrive", SEEN | OF_DEAD_LETTERS),
        ("task cancel", "cancel", SEEN),
        ("lane cancel", "cancel", SEEN),
        ("dlq archive", "archive", SEEN),
        ("dlq restore", "restore", SEEN),
        ("dlq purge", "purge", SEEN),
    ],
)
def test_a_command_takes_every_filter_and_option_of_its_verb(
    db: Connection, command: str, verb: str, lacks: set[str]
) -> None:
    rows = db.execute("select name from rdq.run_parameters() where %s = any (verbs)", [verb])
    taken = {parameter.name for parameter in EVERYTHING[*command.split()].params}
    assert {name for (name,) in rows} - taken == lacks
