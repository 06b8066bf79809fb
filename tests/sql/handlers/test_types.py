"""A row that became JSON reaches a handler as it was, or the failure names its column."""

import pytest
from psycopg import sql
from psycopg.types.json import Jsonb

from tests.sql.handlers.workers import column, value

WORK = "call rdq.work('{q}', 'jobs')"
TYPES = """
    create schema extra;
    create extension hstore schema extra;
    create domain traits as extra.hstore;
    create domain many_traits as traits[];
    create type part as (code varchar(3), traits traits);
    create domain checked_part as part;
    create type kit as (parts checked_part[], note jsonb);
    create type mood as enum ('calm', 'cross');
    create function as_json(mood) returns json return json_build_object('mood', $1::text);
    create cast (mood as json) with function as_json(mood);
    create type span as range (subtype = int);
    create function as_json(span) returns json return json_build_array(lower($1), upper($1));
    create cast (span as json) with function as_json(span);
    create function as_span(json) returns span
      language sql as 'select span(($1 ->> 0)::int, ($1 ->> 1)::int)';
    create cast (json as span) with function as_span;
"""
SAMPLES = {
    "extra.hstore": ["", r'a=>NULL, b=>"NULL", ""=>"", "q\"\\"=>"茶' + '\n"', '"a=>"=>",b=>c"'],
    "extra.hstore[]": ["{}", '{a=>1,NULL,""}', "{{a=>1},{b=>2}}"],
    "traits": ["a=>1"],
    "many_traits": ["{a=>1}"],
    "part": ["(abc,a=>1)", "(,)"],
    "kit": ['("{""(abc,a=>1)""}","{""a"": ""1""}")'],
    "mood": ["cross"],
    "mood[]": ["{calm,NULL}"],
    "span": ["[1,5)"],
    "bigint": ["9223372036854775807"],
    "numeric": ["1.10", "NaN"],
    "float8": ["0.30000000000000004", "5e-324", "-Infinity"],
    "real": ["3.4028235e38"],
    "money": ["-1234.56"],
    "boolean": ["f"],
    "char(3)": ["a"],
    "text": ["null", ""],
    "text[]": ['{NULL,"NULL"}'],
    "bytea": [r"\x00ff"],
    "bit(3)": ["101"],
    "uuid": ["00000000-0000-0000-0000-000000000001"],
    "inet": ["127.0.0.1/8"],
    "point": ["(0.1,2)"],
    "tsvector": ["a:1 b:2"],
    "jsonb": ['{"a": null}', '"text"', "[1]"],
    "date": ["2022-04-03", "0044-03-15 BC", "infinity"],
    "timetz": ["09:00+05:30"],
    "timestamp": ["2022-04-03 09:00:00.000001"],
    "timestamptz": ["2022-04-03 09:00+02"],
    "interval": ["-1 day +2 hours", "-1 year -2 months +3 days", "-1 day -2 hours"],
    "tstzrange": ["[2022-04-03 09:00+02,)", "empty"],
    "datemultirange": ["{[2022-04-03,2022-05-04)}"],
}
GUARD = "select rdq.guard('q', 'jobs', 'take', %s)"


@pytest.fixture(autouse=True)
def types(db, jobs):
    db.execute(TYPES)


def test_the_common_types_arrive_unchanged_whatever_the_sessions_have_set(db, connect):
    columns = ", ".join(f'"{name}" {name}' for name in SAMPLES)
    db.execute(f"""
        create table sample ({columns});
        create table source (like sample);
        create table mirror (like sample);
        create function jobs.copy(new source) returns void language sql
        as 'insert into mirror select new.*';
        create trigger later after insert on source
        for each row execute function rdq.submit_row('q', 'copy')""")
    for name, literals in SAMPLES.items():
        for literal in literals:
            insert = sql.SQL("insert into sample ({}) values ({})")
            db.execute(insert.format(sql.Identifier(name), literal))
    rows = "select t::text from {} t order by 1"
    expected = column(db, rows.format("sample"))
    connect().execute("""
        set datestyle = German; set timezone = 'Asia/Tokyo'; set intervalstyle = iso_8601;
        set extra_float_digits = -15; insert into source table sample""")
    worker = connect()
    worker.execute("set datestyle = 'SQL, YMD'; set intervalstyle = sql_standard")

    rehearse = "select message from rdq.rehearse('jobs', array(select task_id from rdq.tasks))"
    assert set(column(worker, rehearse)) == {None}
    worker.execute(WORK)
    assert column(db, rows.format("mirror")) == expected

    db.execute("delete from mirror")
    db.execute("select rdq.guard('q', 'jobs', 'copy', jsonb_build_object('new', s)) from sample s")
    assert column(db, rows.format("mirror")) == expected
    assert {"a": "1"} in column(db, "select payload #> '{new,traits}' from rdq.payloads")


def test_a_producer_may_give_the_text_of_such_a_type(db):
    db.execute("""
        create function jobs.take(a traits, b mood, c span) returns void language sql
        as 'select jobs.book(1, concat(a, b, c))'""")

    assert value(db, GUARD, Jsonb({"a": "a=>1", "b": "calm", "c": "(1,5]"})) is None

    assert value(db, "select note from jobs.ledger") == '"a"=>"1"calm(1,5]'


def test_a_failure_names_the_column_and_no_value(db, queue):
    db.execute("""
        drop cast (json as span);
        create type box_of as (traits traits, kit kit, span span, mood mood);
        create function jobs.take(new box_of) returns void language sql as 'select 1 / 0'""")

    def message(**row):
        task = value(db, GUARD, Jsonb({"new": {"traits": {"a": "1"}, **row}}))
        return queue.task(task).last_message.removeprefix('argument "new" is not a valid box_of: ')

    assert message() == "division by zero"
    assert message(traits=["secret"]) == 'column "traits" is not a valid traits'
    assert message(mood={"mood": "secret"}) == 'column "mood" is not a valid mood'
    assert message(span=[1, 5]) == 'column "span" is not a valid span'
    assert message(kit={"parts": [{}, {"code": "secret"}]}) == (
        'column "kit" is not a valid kit: column "parts" is not a valid checked_part[]:'
        ' column "code" is not a valid character varying(3)'
    )
