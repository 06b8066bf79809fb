"""The limits that the front ends show are those that SQL applies."""

import json

import psycopg
import pytest
from psycopg.types.json import Jsonb

from rdq_admin.operations import limits
from tests.conftest import Connection
from tests.support.dead_letters import Dead


@pytest.mark.parametrize("state", ["dead", "retrying"])
@pytest.mark.parametrize(
    ("last", "beyond"), [(limits.MOST_PER_SECOND, 1), (limits.LEAST_PER_SECOND, -1e-6)]
)
def test_a_limit_of_the_pace_is_the_last_value_that_is_accepted(
    db: Connection, state: str, last: float, beyond: float
) -> None:
    Dead(db).letters()
    query = "select rdq.start_run('redrive', %s, %s)"
    filter_ = Jsonb({"queue": "payments", "states": [state]})
    with pytest.raises(psycopg.Error, match="per_second"):
        db.execute(query, [filter_, Jsonb({"per_second": last + beyond})])
    db.execute(query, [filter_, Jsonb({"per_second": last})])


def test_a_patch_may_be_nested_as_deeply_as_the_command_allows(db: Connection) -> None:
    def nested(levels: int) -> Jsonb:
        return Jsonb(json.loads('{"a":' * levels + "1" + "}" * levels))

    [task_id] = Dead(db).letters()
    query = "select rdq.redrive(%s, patch => %s)"
    with pytest.raises(psycopg.Error, match="levels deep"):
        db.execute(query, [task_id, nested(limits.MOST_PATCH_LEVELS + 1)])
    db.execute(query, [task_id, nested(limits.MOST_PATCH_LEVELS)])


def test_the_tasks_of_a_lane_are_counted_up_to_the_limit(db: Connection) -> None:
    db.execute("select rdq.create_queue('q')")
    submit = "select rdq.submit('q', 'h', 'x', lane => 'a') from generate_series(0, %s)"
    db.execute(submit, [limits.MOST_COUNTED])
    assert [*db.execute("select waiting from rdq.lanes")] == [(limits.MOST_COUNTED,)]


def test_an_erasure_takes_as_many_ids_and_terms_as_the_command_gives(db: Connection) -> None:
    query = "select rdq.erase_many(array_fill(gen_random_uuid(), array[%s::integer]), %s)"
    shortest, longest = "x" * limits.SHORTEST_TERM, "x" * limits.LONGEST_TERM
    most = [shortest] * limits.MOST_TERMS
    db.execute(query, [limits.MOST_ERASED, [longest, *most[1:]]])
    for beyond in (
        [limits.MOST_ERASED + 1, most],
        *([1, terms] for terms in ([*most, shortest], [shortest[1:]], [f"{longest}x"])),
    ):
        with pytest.raises(psycopg.Error, match="more than"):
            db.execute(query, beyond)


def test_all_other_columns_of_a_queue_are_settings(db: Connection) -> None:
    db.execute("select rdq.create_queue('q')")
    [(columns,)] = db.execute("select to_jsonb(q) from rdq.queues q")
    reset = "select rdq.alter_queue('q', %s)"
    db.execute(reset, [Jsonb(dict.fromkeys(columns.keys() - limits.NOT_SETTINGS))])
    for name in limits.NOT_SETTINGS:
        with pytest.raises(psycopg.Error, match=name):
            db.execute(reset, [Jsonb({name: None})])
