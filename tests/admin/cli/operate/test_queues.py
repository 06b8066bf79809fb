"""The commands that create, change, pause and drop queues."""

import json

import pytest
from click.testing import CliRunner

from rdq_admin.cli.program import main
from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.dead_letters import Dead
from tools import hostile


def test_a_queue_can_be_created_altered_paused_resumed_and_dropped(
    rdq: Rdq, db: Connection
) -> None:
    settings = ["max_attempts=3", "backoff_base=10 seconds", "ladder=[1, 60]", "keep_dead=forever"]
    made = json.loads(rdq("queue", "create", "payments", *settings, "--json").stdout)
    assert (made["max_attempts"], made["backoff_base"], made["ladder"]) == (3, 10, [1, 60])
    assert (made["keep_dead"], made["paused"], made["dead"]) == (None, False, 0)
    altered = rdq("queue", "alter", "payments", "max_attempts=null", "notify=false", "--json")
    assert json.loads(altered.stdout)["max_attempts"] == 8
    paused = rdq("queue", "pause", "payments", "--reason", "the bank\x1b[31m")
    assert "the bank\\x1b[31m" in paused.stdout
    assert json.loads(rdq("queue", "show", "payments", "--json").stdout)["paused"] is True
    resumed = json.loads(rdq("queue", "resume", "payments", "--json").stdout)
    assert (resumed["paused"], resumed["notify"]) == (False, False)
    assert rdq("queue", "drop", "payments").stdout == "queue payments was dropped\n"
    rows = db.execute("select action from rdq.audit order by id").fetchall()
    words = ["create", "alter", "pause", "resume", "drop"]
    assert rows == [(f"{word}_queue",) for word in words]


def test_create_and_alter_print_what_was_given_and_the_schedule(rdq: Rdq) -> None:
    assert rdq("queue", "create", "payments").stdout.splitlines()[1:] == [
        "a failing task gets 8 attempts in 2 hours, waiting 1m, 2m, 4m ... 1h",
        "a timeout or an unknown error ends it after 5 attempts in 15 minutes",
        "tasks that die in an outage stay dead; with recover=true, rdq sends them again",
    ]
    assert "stay dead" not in rdq("queue", "create", "hooks", "recover=true").stdout
    _, *settings = rdq("queue", "alter", "payments", "max_attempts=null").stdout.splitlines()
    assert [line.split() for line in settings[:-3]] == [["max_attempts", "8"]]
    brief = rdq("queue", "alter", "hooks", "give_up_after=5m").stdout
    assert "3 attempts in 3 minutes, waiting 1m, 2m, because of give_up_after" in brief
    assert "keep_dead" in rdq("queue", "create", "payments", "--wide").stdout


def test_unusual_defaults_of_the_database_change_nothing(
    rdq: Rdq, db: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PGAPPNAME", "unusual")  # for a new session: no other gets the defaults
    hostile.configure(db, db.info.dbname)
    made = rdq("queue", "create", "payments", "backoff_factor=1.25", "lease=90 seconds", "--json")
    assert (json.loads(made.stdout)["backoff_factor"], json.loads(made.stdout)["lease"]) == (
        1.25,
        90,
    )
    refused = rdq("queue", "alter", "payments", "max_attempts=0", exits=1)
    assert "max_attempts is a whole number from 1 to 10000" in refused.stderr
    rdq("queue", "drop", "payments")


@pytest.mark.parametrize(
    ("settings", "exits", "complaint"),
    [
        (["per_second=2"], 1, "Hint: Did you mean lane_per_second? The settings are:"),
        (["max_atempts=3"], 1, 'setting "max_atempts" does not exist\nHint: The settings are:'),
        (["max_attempts=0"], 1, "max_attempts is a whole number from 1 to 10000"),
        (["max_attempts=1e999"], 1, "max_attempts is not valid"),
        (["max_attempts=NaN"], 1, "max_attempts is not valid"),
        (["lease=soon"], 1, 'setting lease is not valid: "soon"'),
        (["lease"], 2, "'lease' is not a setting of the form NAME=VALUE"),
        (["lease=1", "lease=2"], 2, "setting 'lease' is given twice"),
        ([], 2, "give at least one setting, such as max_attempts=6"),
    ],
)
def test_an_invalid_setting_is_refused(
    rdq: Rdq, dead: Dead, settings: list[str], exits: int, complaint: str
) -> None:
    assert complaint in rdq("queue", "alter", "payments", *settings, exits=exits).stderr


def test_a_missing_queue_has_its_own_exit_status(rdq: Rdq) -> None:
    for words in (["show"], ["alter", "lease=1"], ["pause"], ["resume"], ["drop"]):
        command, *settings = words
        done = rdq("queue", command, "nope", *settings, exits=4)
        assert "nope" in done.stderr
        assert "Hint: " in done.stderr
        assert done.stdout == ""


def test_a_list_shows_the_task_counts_of_each_queue(rdq: Rdq, dead: Dead) -> None:
    dead.letters(3)
    [mails, payments] = json.loads(rdq("queue", "list", "--json").stdout)
    assert (mails["queue"], mails["dead"], mails["oldest_dead_age"]) == ("mails", 0, None)
    assert (payments["dead"], payments["due"]) == (3, 0)
    assert 0 <= payments["oldest_dead_age"] < 60
    plain = rdq("queue", "list").stdout
    header, first, _ = plain.splitlines()
    assert header.split()[:2] == ["queue", "paused"]
    assert first.split()[:3] == ["mails", "no", "0"]
    assert header.index("paused") == first.index("no")


def test_a_list_takes_a_stored_count_and_says_so_unless_a_program_asks(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    dead.letters(3)
    assert rdq("queue", "list").stderr == ""
    db.execute(
        "insert into rdq.queue_count (counted_at, took, counts)"
        " select at, '1 minute', jsonb_agg(to_jsonb(c) || jsonb_build_object('counted_at', at))"
        " from rdq._queue_counts c, (select now() - interval '1 hour') t (at)"
        " where c.queue = 'payments' group by at"
    )
    db.execute("select rdq.submit(queue, 'h', 'x') from rdq.queue")

    done = rdq("queue", "list")

    due = {line.split()[0]: line.split()[2] for line in done.stdout.splitlines()[1:]}
    assert due == {"mails": "1", "payments": "0"}
    assert "the tasks of payments were counted 1h" in done.stderr
    assert [row["due"] for row in json.loads(rdq("queue", "list", "--json").stdout)] == [1, 1]


def test_the_audit_records_the_actor_of_the_variable_or_option(
    database: str, dead: Dead, db: Connection
) -> None:
    variables = {"RDQ_DSN": database, "RDQ_ACTOR": "jane"}
    CliRunner().invoke(main, ["queue", "pause", "payments"], env=variables)
    CliRunner().invoke(main, ["queue", "resume", "payments", "--actor", "joe"], env=variables)
    rows = db.execute("select actor from rdq.audit where action ~ 'pause|resume' order by id")
    assert rows.fetchall() == [("jane",), ("joe",)]


@pytest.mark.parametrize("setting", ["on_dead", "on_event"])
def test_dropping_a_queue_warns_of_those_that_send_events_to_it(rdq: Rdq, setting: str) -> None:
    for queue in ("alerts", "unused"):
        rdq("queue", "create", queue)
    rdq("queue", "create", "payments", setting + '={"queue": "alerts", "handler": "tell"}')
    assert rdq("queue", "drop", "unused").stderr == ""
    assert "warning: queue payments still names alerts" in rdq("queue", "drop", "alerts").stderr
