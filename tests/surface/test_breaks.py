"""The snapshot tells a change that breaks a caller from one that does not."""

import click
import pytest

from tests.surface import commands, facts, python, rest, sql
from tests.surface.facts import breaks
from tests.surface.outputs import keys


def test_sql_may_gain_what_no_old_statement_notices_and_nothing_else(database, db):
    db.execute("""
        create function rdq.listed() returns table (a int) language sql as 'select 1';
        create view rdq.grown as select 1 as a;
        create view rdq.shifted as select 1 as a
    """)
    before = set(sql.facts(database))
    db.execute("""
        create or replace view rdq.grown as select 1 as a, 2 as b;
        create function rdq.submit(options jsonb) returns int return 1;

        create function rdq.drop_queue(queue text, force bool = false) returns int return 1;
        drop function rdq.listed;
        create function rdq.listed() returns table (a int, b int) language sql as 'select 1, 2';
        drop view rdq.shifted;
        create view rdq.shifted as select 2 as b, 1 as a
    """)

    lost = "was 'resolves {} calls, whatever overloads there are', now not"
    assert breaks(before, set(sql.facts(database))) == [
        "rdq.drop_queue(text): was 'is unique by its name, as in a grant without parameters',"
        " now not",
        *(
            f"rdq.drop_queue(text): {lost.format(f'{style} {notation}')}"
            for style in ("typed", "untyped")
            for notation in ("named", "positional")
        ),
        "rdq.listed(): was 'columns 1', now 'columns 2'",
        "rdq.listed(): was 'returns setof integer', now 'returns setof record'",
        "view rdq.grown: was 'columns 1', now 'columns 2'",
        "view rdq.shifted: was 'column-01 a integer', now 'column-01 b integer'",
        "view rdq.shifted: was 'columns 1', now 'columns 2'",
    ]


def test_a_function_and_a_procedure_cannot_take_each_others_place(database, db):
    def create(kinds):
        for name, kind in kinds.items():
            result = "returns void" if kind == "function" else ""
            db.execute(f"create {kind} rdq.{name}() {result} language sql as ''")

    create({"called": "procedure", "selected": "function"})
    before = set(sql.facts(database))
    db.execute("drop routine rdq.called, rdq.selected")
    create({"called": "function", "selected": "procedure"})

    assert breaks(before, set(sql.facts(database))) == [
        "rdq.called(): was 'returns void, as a procedure', now 'returns void'",
        "rdq.selected(): was 'returns void', now 'returns void, as a procedure'",
    ]


def test_a_private_function_may_go_but_not_change_under_its_name(database, db):
    db.execute("""
        create function rdq._gone() returns int return 1;
        create function rdq._reshaped() returns int return 1
    """)
    before = set(sql.private_facts(database))
    db.execute("""
        drop function rdq._gone, rdq._reshaped;
        create function rdq._reshaped() returns text return 1
    """)

    assert breaks(before, set(sql.private_facts(database))) == [
        "private rdq._reshaped(): was 'returns integer', now 'returns text'"
    ]


@pytest.mark.parametrize(
    ("collect", "name", "subject"),
    [(sql.facts, "one", "rdq.one()"), (sql.private_facts, "_one", "private rdq._one()")],
)
def test_a_function_keeps_its_language_and_whose_rights_it_has(
    database, db, collect, name, subject
):
    create = f"create or replace function rdq.{name}() returns int"
    db.execute(f"{create} return 1")
    before = set(collect(database))
    db.execute(f"{create} language plpgsql security definer as 'begin return 1; end'")

    assert breaks(before, set(collect(database))) == [
        f"{subject}: was 'runs in sql, as its caller', now 'runs in plpgsql, as its owner'"
    ]


def released(a: int, b: str = "x"): ...
def wider(a: int | str, b: object = "x", c=None, *, d=None): ...
def inserted(a: int, c=None, b: str = "x"): ...
def demanding(a: int, b: str = "x", *, c): ...
def renamed(a: int, c: str = "x"): ...


@pytest.mark.parametrize(
    ("function", "expected"),
    [
        (wider, []),
        (inserted, ["f(b): was 'position 2', now 'position 3'"]),
        (demanding, ["f: now requires c"]),
        (renamed, ["f(b): is gone"]),
    ],
)
def test_a_function_may_gain_only_optional_last_parameters(function, expected):
    assert breaks(python.describe("f", released), python.describe("f", function)) == expected


def seconds(text):
    return float(str(text).removesuffix("s"))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"type": seconds, "default": "30s"}, []),
        ({"type": click.FloatRange(0.5)}, ["run --lease: was 'accepts 0', now not"]),
        ({"envvar": None}, ["run --lease: was 'variable RDQ_LEASE', now not"]),
        ({"required": True}, ["run: now requires --lease"]),
    ],
)
def test_an_option_may_accept_more_but_not_less(changes, expected):
    def run(**changes):
        attributes = {"type": float, "default": 30, "envvar": "RDQ_LEASE"} | changes
        option = click.Option(["--lease"], **attributes)
        return commands.describe("run", click.Command("run", params=[option]))

    assert breaks(run(), run(**changes)) == expected


NUMBER = {"type": "integer", "maximum": 10}


@pytest.mark.parametrize(
    ("properties", "required", "expected"),
    [
        ({"n": NUMBER | {"maximum": 20}, "new": {"type": "object", "required": ["x"]}}, [], []),
        ({"n": {"anyOf": [{"type": "number"}, {"type": "string", "maxLength": 9}]}}, [], []),
        ({"n": NUMBER, "new": NUMBER}, ["new"], ["body as object: now requires new"]),
        (
            {"n": NUMBER | {"maximum": 5}},
            [],
            ["body.n as integer: now requires a value of at most 5"],
        ),
    ],
)
def test_a_request_may_not_demand_more(properties, required, expected):
    def body(properties, required):
        schema = {"type": "object", "properties": properties, "required": required}
        return rest.Schemas({}).request("body", schema)

    assert breaks(body({"n": NUMBER}, []), body(properties, required)) == expected


def test_json_may_gain_keys_but_keeps_those_it_has_and_their_types():
    before = keys("list ", [{"id": 1, "at": "now", "note": None}])
    after = keys("list ", [{"id": "1", "note": "text", "new": 1}])

    assert breaks(before, after) == [
        "list .[].at: is gone",
        "list .[].id: was 'is a number', now 'is a string'",
    ]


def test_recording_adds_lines_and_removes_none(tmp_path, monkeypatch):
    monkeypatch.setattr(facts, "RELEASED", tmp_path)
    facts.record("area", {"b: exists", "c: exists", "c: is old"})

    assert facts.record("area", {"a: is new", "c: is old"}) == 1
    assert (tmp_path / "area.txt").read_text() == "a: is new\nb: exists\nc: is old\n"
