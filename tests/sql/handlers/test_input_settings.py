"""A retry and a rehearsal get the values that the guarded call got."""

import json

import pytest
from psycopg.types.json import Jsonb

from tests.sql.handlers.workers import column, plans_made, value

WORK = "call rdq.work('{q}', 'jobs')"
REHEARSE = "select message from rdq.rehearse('jobs', array[%s])"
# The handler tells what it has got in its error, in forms that no setting changes.
TELL = """
    create function jobs.tell(
      day date default null, raw text default null, at timestamptz default null,
      span interval default null, days daterange default null, list text[] default null
    ) returns void language plpgsql as $$ begin
      raise '%', concat(to_json(day), to_json(raw::date), to_json(at at time zone 'UTC'),
        extract(epoch from span)::int, to_json(lower(days)), to_json(list));
    end $$"""
APRIL, MARCH = '"2022-04-03"', '"2022-03-04"'


@pytest.fixture
def guard(db, connect, queue, jobs):
    db.execute(TELL)
    db.execute("set datestyle = 'ISO, MDY'; set timezone = 'UTC'")
    queue.alter(max_attempts=1)

    def call(setting, **payload):
        producer = connect()
        producer.execute(f"set {setting}")
        return value(producer, "select rdq.guard('q', 'jobs', 'tell', %s)", Jsonb(payload))

    return call


def messages(queue, task):
    return [attempt.message for attempt in queue.history(task)]


def submit(db, header, handler, **payload):
    headers = Jsonb({"rdq_settings": header})
    return value(db, "select rdq.submit('q', %s, %s, %s)", handler, Jsonb(payload), headers)


def test_each_attempt_reads_what_the_call_read(db, queue, guard):
    nine = "2022-01-01 09:00"
    expected = {
        guard("datestyle = 'German, DMY'", day="03/04/2022"): APRIL,
        guard("datestyle = DMY", raw="03/04/2022"): APRIL,
        guard("datestyle = DMY", days="[03/04/2022,)"): APRIL,
        guard("timezone = 'America/New_York'", at=nine): '"2022-01-01T14:00:00"',
        guard("time zone interval '-02:30'", at=nine): '"2022-01-01T11:30:00"',
        guard("timezone_abbreviations = 'India'", at=f"{nine} IST"): '"2022-01-01T03:30:00"',
        guard("intervalstyle = sql_standard", span="-1 2:00:00"): "-93600",
        guard("array_nulls = off", list="{NULL}"): '["NULL"]',
    }
    rehearsed = "select task_id, message from rdq.rehearse('jobs', %s)"
    assert dict(db.execute(rehearsed, [list(expected)]).fetchall()) == expected

    db.execute(WORK)

    for task, message in expected.items():
        assert messages(queue, task) == [message] * 2


def test_a_task_without_settings_has_those_of_its_worker(db, queue, guard):
    guard("datestyle = DMY", day="03/04/2022")
    plain = queue.submit("tell", day="03/04/2022")

    db.execute(WORK)

    assert messages(queue, plain) == [MARCH]
    assert value(db, "show datestyle") == "ISO, MDY"


@pytest.mark.parametrize(
    ("edit", "expected"),
    [
        ("""patch => '{"raw": "03/04/2022"}'""", APRIL * 2),
        ("""payload => '{"raw": "03/04/2022"}'::jsonb""", APRIL),
        ("""headers => '{"ticket": "7"}'""", APRIL),
        ("""headers => '{"rdq_settings": "{}"}'""", MARCH),
    ],
)
def test_an_edit_keeps_the_settings_unless_it_names_them(db, queue, guard, edit, expected):
    task = guard("datestyle = DMY", day="03/04/2022")
    db.execute(WORK)
    db.execute(f"select rdq.redrive(%s, {edit})", [task])

    db.execute(WORK)

    assert messages(queue, task) == [APRIL, APRIL, expected]


def test_a_producer_chooses_neither_role_nor_path_nor_tenant(db, queue, guard):
    shown = "concat(current_user, current_setting('search_path'), current_setting('app.t', true))"
    header = json.dumps({"role": "pg_monitor", "search_path": "jobs", "app.t": "other"})
    task = submit(db, header, "run", statement=f"do $$ begin raise '%', {shown}; end $$")
    own = column(db, f"select {shown}")

    db.execute(WORK)

    assert messages(queue, task) == column(db, REHEARSE, task) == own


def test_settings_that_cannot_be_set_make_a_dead_letter_and_run_nothing(db, queue, guard):
    problems = {
        "secret": "is not a JSON object",
        "[]": "is not a JSON object",
        '{"datestyle": "DMY", "timezone": "secret"}': "has a timezone that this server refuses",
        '{"lc_monetary": {}}': "has a lc_monetary that this server refuses",
    }
    tasks = {submit(db, header, "book", id=1): problem for header, problem in problems.items()}

    db.execute(WORK)

    for task, problem in tasks.items():
        assert queue.task(task).dead_reason == "PERMANENT"
        expected = [f"the header rdq_settings {problem}"]
        assert messages(queue, task) == column(db, REHEARSE, task) == expected
    assert column(db, "table jobs.ledger") == []


def test_the_settings_are_neither_a_finding_nor_a_hit(db, queue, guard):
    tasks = [guard("timezone = 'Europe/Sofia'") for _ in range(12)]
    db.execute("""
        drop function jobs.tell;
        create function jobs.tell() returns void language sql
        as $$ select 1 / (current_setting('timezone') = 'UTC')::int $$;
        select rdq.submit('q', 'tell', '{}'::jsonb) from generate_series(1, 30)""")
    db.execute(WORK)

    assert column(db, "select field from rdq.in_common(%s)", tasks) == []
    assert value(db, "select hits from rdq.search('Sofia')") == []


def test_a_row_with_money_is_read_in_the_locale_of_its_writer(db, connect, jobs):
    db.execute("""
        create domain price as money;
        create type item as (amount price);
        create function jobs.note("table" int) returns void language sql
        as $$ select jobs.book("table", current_setting('lc_monetary')) $$;
        set lc_monetary = 'C'""")
    writer = connect()
    writer.execute("set lc_monetary = 'POSIX'")  # the only other name that every server knows
    for number, its_type in enumerate(["money", "money[]", "price", "item[]", "numeric"]):
        writer.execute(f"""
            create table "{number}" (amount {its_type});
            create trigger later after insert on "{number}"
            for each row execute function rdq.submit_row('q', 'note');
            insert into "{number}" default values""")

    db.execute(WORK)

    assert column(db, "select note from jobs.ledger order by id") == ["POSIX"] * 4 + ["C"]


@pytest.mark.parametrize(
    "literal", ["'2022-01-01 12:00'", "$t$20220101T120000$t$", "'01JAN2022 1200'"]
)
def test_no_plan_carries_a_literal_into_another_time_zone(db, queue, guard, literal):
    db.execute(f"""
        create function jobs.noon() returns void language plpgsql as $$ begin
          raise '%', extract(hour from timestamptz {literal} at time zone 'UTC');
        end $$""")
    hours = {"UTC": "12", "Asia/Tokyo": "3", "America/New_York": "17"}
    zones = ["UTC", "Asia/Tokyo", "Asia/Tokyo", "America/New_York", "UTC", "Asia/Tokyo"]
    tasks = [submit(db, json.dumps({"timezone": zone}), "noon") for zone in zones]

    db.execute(WORK)

    assert [messages(queue, task) for task in tasks] == [[hours[zone]] for zone in zones]
    assert [value(db, REHEARSE, task) for task in tasks] == [hours[zone] for zone in zones]


def test_no_plan_carries_an_immutable_result_into_another_time_zone(db, queue, guard):
    db.execute("""
        create function jobs.zone() returns text language sql immutable
        return current_setting('timezone');
        create function jobs.place() returns void language plpgsql
        as $$ begin raise '%', jobs.zone(); end $$""")
    zones = ["Asia/Tokyo", "America/Lima"] * 2
    tasks = [submit(db, json.dumps({"timezone": zone}), "place") for zone in zones]

    db.execute(WORK)

    assert [messages(queue, task) for task in tasks] == [[zone] for zone in zones]


@pytest.mark.parametrize(
    ("setting", "own", "other", "literal"),
    [
        ("datestyle", "ISO, MDY", "ISO, DMY", "to_json('{03/04/2022}'::date[])"),
        ("intervalstyle", "postgres", "sql_standard", "'-1 day 2 hours'::interval < '-1 day'"),
        ("array_nulls", "on", "off", "to_json('{NULL}'::text[])"),
    ],
)
def test_no_plan_carries_a_literal_of_a_task_to_its_caller(db, jobs, setting, own, other, literal):
    db.execute(f"""
        set {setting} = '{own}';
        create function jobs.read() returns text language plpgsql
        as $$ begin return {literal}; end $$;
        create function jobs.tell() returns void language plpgsql
        as $$ begin raise '%', jobs.read(); end $$""")
    task = submit(db, json.dumps({setting: other}), "tell")
    usual = value(db, "select jobs.read()")

    assert value(db, REHEARSE, task) != usual
    assert value(db, "select jobs.read()") == usual
    db.execute(WORK)
    assert value(db, "select last_message from rdq.tasks") != usual
    assert value(db, "select jobs.read()") == usual


@pytest.mark.parametrize(
    "call", [WORK, "select rdq.rehearse('jobs', array(select task_id from rdq.tasks))"]
)
@pytest.mark.parametrize(
    ("literal", "zones"),
    [("'no time'", ["Asia/Tokyo", "Europe/Sofia"]), ("'09:00'", ["Asia/Tokyo"])],
    ids=["no time", "one zone"],
)
def test_plans_stay_unless_a_literal_may_change_its_value(db, jobs, call, literal, zones):
    made = plans_made(db)
    # In the application's schema, the immutable counter would itself discard the plans.
    db.execute(f"""
        alter function jobs.planned set schema rdq;
        create function jobs.plain() returns void language plpgsql
        as $$ begin perform rdq.planned(), {literal}; end $$""")
    for zone in zones * 3:
        submit(db, json.dumps({"timezone": zone}), "plain")

    db.execute(call)

    db.execute("drop function rdq.planned")
    assert len(made) == 1
