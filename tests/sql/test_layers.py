"""The linter finds a use that points upwards in sql/, and nothing else."""

import pytest

from tools.sql_layers import problems

ABOVE = {
    "watch/views.sql": "create view rdq.tasks as select 1;\n"
    "create function rdq.doctor() returns integer language sql return 1;",
    "cluster/lists.sql": "create function rdq.dead() returns integer language sql return 1;",
}


def found(body: str, file: str = "engine/f.sql", **exceptions: str) -> list[str]:
    text = f"-- Zoë's.\ncreate function rdq.f() returns void language plpgsql\nas $$\n{body}\n$$;"
    allowed = {("f", used): reason for used, reason in exceptions.items()}
    return [*problems({**ABOVE, file: text}, allowed, {})]


@pytest.mark.parametrize(
    ("body", "used"),
    [
        ("perform rdq.doctor();", "doctor of watch/views.sql"),
        ("perform from rdq.tasks t;", "tasks of watch/views.sql"),
        ("perform rdq.dead();", "dead of cluster/lists.sql"),
        ("perform from rdq.cause_note n for update;", "cause_note of causes/"),
        ("perform null::rdq.cause_note;", "cause_note of causes/"),
    ],
)
def test_a_use_of_a_higher_layer_is_named_with_its_line(body, used):
    assert found(body) == [f"engine/f.sql:4: f uses {used}, above it"]
    assert found(body, "cluster/f.sql") == []


def test_a_hint_a_comment_and_a_table_of_the_same_name_are_no_uses():
    assert found("raise 'rdq.doctor()'; -- rdq.tasks\ninsert into rdq.dead (a) values (1);") == []


def test_an_exception_must_be_needed():
    assert found("perform rdq.doctor();", doctor="why") == []
    assert "needs no exception" in found("null;", doctor="why")[0]


@pytest.mark.parametrize(
    "write",
    [
        "insert into rdq.cause_note (a) values (1);",
        "update rdq.cause_note n set a = 1;",
        "with gone as (delete from rdq.cause_note) select;",
        "merge into rdq.cause_note n using rdq.dead d on true when matched then delete;",
        "truncate rdq.cause_note;",
    ],
)
def test_an_exception_lets_a_table_be_read_but_never_written(write):
    read = "delete from rdq.dead using rdq.cause_note;"
    assert found(read, cause_note="why") == []
    assert found(read + write, cause_note="why") == [
        "engine/f.sql:4: f writes cause_note of causes/, above it"
    ]
    assert found(write, "causes/f.sql") == found(write, "incidents/f.sql") == []


@pytest.mark.parametrize(
    "write",
    [
        "update rdq.incident_record i set probes = 0;",
        "perform rdq._mask_columns('incident_record');",
        "foreach name in array '{lane,\n  incident_record}'::text[] loop end loop;",
    ],
)
def test_only_two_folders_write_the_incidents(write):
    assert found(write, "upkeep/f.sql") == [
        "upkeep/f.sql:2: f writes incident_record, which only incidents/ and recovery/ may"
    ]
    assert found(write, "incidents/f.sql") == found(write, "recovery/f.sql") == []


def test_a_higher_layer_may_read_the_incidents():
    assert found("perform from rdq.incident_record i for update;", "upkeep/f.sql") == []


def test_another_writer_of_the_incidents_must_be_named_and_needed():
    text = "create function rdq.f() returns void language sql\nas $$\n{}\n$$;"
    writes = {"erasure/f.sql": text.format("delete from rdq.incident_log")}
    reads = {"erasure/f.sql": text.format("select from rdq.incident_log")}
    assert [*problems(writes, {}, {"f": "why"})] == []
    assert "needs no exception" in next(problems(reads, {}, {"f": "why"}))


def test_only_one_function_deletes_a_task_and_it_may_delete_in_higher_layers():
    body = "delete from rdq.task; delete from rdq.trip;"
    assert found(body, "brokers/f.sql") == [
        "brokers/f.sql:2: f deletes a task, which only _delete_tasks may"
    ]
    text = f"create function rdq._delete_tasks() returns void language sql\nas $$\n{body}\n$$;"
    assert [*problems({"engine/f.sql": text}, {}, {})] == []


def test_a_new_table_needs_a_layer():
    texts = {"tables.sql": "-- New.\ncreate table rdq.misc ();"}
    assert [*problems(texts, {}, {})] == ["tables.sql:2: misc is in no layer"]


@pytest.mark.parametrize(
    ("name", "file", "expected"),
    [
        ("_f", "lanes/b.sql", ["lanes/b.sql:1: _f is also a name in engine/a.sql"]),
        ("_f", "engine/b.sql", []),
        ("f", "lanes/b.sql", []),
    ],
)
def test_a_private_name_belongs_to_one_folder(name, file, expected):
    text = f"create function rdq.{name}() returns integer language sql return 1;"
    assert [*problems({"engine/a.sql": text, file: text}, {}, {})] == expected


def test_a_new_folder_needs_a_layer():
    assert found("null;", "misc/f.sql") == ["misc/f.sql:1: is in no layer"]
