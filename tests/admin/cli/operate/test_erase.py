"""``erase`` takes what it has shown, leaves what may be somebody else's, and repeats no term."""

import gzip
import json
from contextlib import ExitStack
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from rdq_admin.operations import limits
from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.sql.races.roles import Roles
from tests.support.dead_letters import Dead
from tests.support.terminal import Terminal
from tools.data_folders import CopiedServer
from tools.testbed import chosen_binaries

KIM = "kim@shop.example"


def test_it_erases_only_when_confirmed_and_keeps_the_tasks_of_others(
    rdq: Rdq, dead: Dead, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MOST_ERASED", 2)
    dead.letters(3, payload=KIM, message=f"no {KIM}")
    [joakim] = dead.letters(payload=f"joa{KIM}")
    [quoting] = dead.letters(message=f"the same as {KIM}")
    shown = rdq("erase", KIM, "--dry-run", exits=3).stdout
    assert "3 tasks to erase" in shown
    assert all(str(kept) in shown.partition("2 tasks kept")[2] for kept in (joakim, quoting))
    assert "use --yes" in rdq("erase", KIM, exits=5).stderr
    assert dead.count() == 5

    done = rdq("erase", KIM, "--id", joakim, "--yes", "--json", "--show-sql", "--reason", KIM)
    result = json.loads(done.stdout)
    assert (result["erased"], result["kept"], dead.count()) == (4, [], 1)
    assert [task["id"] for task in result["others"]] == [str(quoting)]
    assert "cannot erase WAL" in done.stderr
    assert "kim" not in shown + done.output
    assert json.loads(rdq("audit", "--action", "erase", "--json").stdout)[0]["reason"] == "[erased]"
    rdq("erase", KIM, "--yes", exits=4)


def test_it_leaves_a_mailing_that_has_only_got_as_far_as_the_person(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    [mailing] = dead.letters()
    db.execute("select rdq.set_checkpoint(%s, %s::jsonb)", [mailing, json.dumps({"after": KIM})])
    shown = rdq("erase", KIM, "--yes", exits=8).output
    assert str(mailing) in shown.partition("in their checkpoint")[2]
    assert "somebody else's" not in shown
    assert "kim" not in shown
    assert dead.count() == 1


def test_it_masks_without_a_task_and_names_what_it_cannot_change(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    db.execute("select rdq.pause_queue('mails', %s)", [f"until {KIM} answers"])
    db.execute("select rdq.set_endpoint('mails', 'h', %s)", [f"https://a.example/?to={KIM}"])
    done = rdq("erase", KIM, "--yes", exits=8)
    assert "masked: 3 other rows" in done.stdout
    assert done.stderr.count("endpoint  h ") == 2
    assert "kim" not in done.output


def test_it_names_fields_leaves_a_task_out_and_lists_doubts(rdq: Rdq, dead: Dead) -> None:
    dead.letters(payload=json.dumps({"customer": 4711, "to": KIM, "card": "secret"}))
    [order] = dead.letters(payload='{"order": 4711}')
    [place] = dead.letters(payload='{"latitude": 52.4711}')
    shown = rdq("erase", "4711", KIM, "--dry-run", exits=3).stdout
    assert all(field in shown for field in ("customer, to", "order", "latitude"))
    assert "secret" not in shown + rdq("task", "search", KIM, "--json").output
    rdq("erase", "4711", "--keep", uuid4(), "--yes", exits=2)
    rdq("erase", "4711", "--keep", order, "--id", order, "--yes", exits=2)
    done = rdq("erase", "4711", "--keep", order, "--yes", "--json", exits=8)
    kept = [(each["kind"], each["id"]) for each in json.loads(done.stdout)["kept"]]
    assert (kept, dead.count()) == ([("task", str(order)), ("doubtful", str(place))], 2)


def test_many_usual_matches_hide_neither_an_odd_field_nor_a_doubt(rdq: Rdq, dead: Dead) -> None:
    [odd] = dead.letters(payload='{"cents": 4711}')
    dead.letters(payload='{"reference": "order-4711"}')
    for number in [4711, 247119] * 11:
        dead.letters(payload=f'{{"customer": {number}}}')
    shown = rdq("erase", "4711", "--dry-run", exits=3).stdout
    assert str(odd) in shown
    assert "reference" in shown


def test_it_says_which_payloads_it_could_not_read(rdq: Rdq, dead: Dead, db: Connection) -> None:
    for payload in (gzip.compress(KIM.encode()), KIM.encode("utf-16-le")):
        db.execute("select rdq.submit('mails', 'h', %s::bytea)", [payload])
    assert "not read: 2 payloads in mails" in rdq("erase", KIM, "--yes", exits=8).stderr
    dead.letters(payload=KIM)
    assert "may be incomplete" in rdq("erase", KIM, "--yes", exits=8).stdout


def test_terms_come_from_stdin_as_any_editor_saves_them(rdq: Rdq, dead: Dead) -> None:
    for payload in (KIM, "Zoë Berg", "lee"):
        dead.letters(payload=payload)
    done = rdq("erase", "-", "--yes", stdin=f"\ufeff{KIM}\r\n\r\n Zoë Berg \r\nzed")
    assert "term 1: 1 task; term 2: 1 task; term 3: 0 tasks" in done.stderr
    assert dead.count() == 1


def test_at_a_terminal_it_reads_terms_and_then_asks(database: str, dead: Dead) -> None:
    dead.letters(payload=f"to={KIM}&n=1")
    dead.letters(message=f"the same as {KIM}")
    with Terminal(database, "erase", "-") as terminal:
        terminal.expect("Ctrl-D")
        terminal.type(f"{KIM}\n\x04y")
        assert terminal.ended() == 0
    assert "Erase 1 task for good?" in terminal.output
    assert "to=[term]&n=1" in terminal.output
    assert "the same as [term]" in terminal.output
    assert dead.count() == 1


@pytest.mark.parametrize(
    ("words", "stdin"),
    [
        ([], ""),
        (["ki"], ""),
        (["kim "], ""),
        (["kim" * 81], ""),
        ([f"kim{n}" for n in range(11)], ""),
        (["-"], "\r\n"),
        (["-"], b"kim\xe9"),
        (["-"], "kim@\0"),
        (["-"], f"Requests in May\n\nEmail\n{KIM}"),
        (["-"], f"E-Mail-Adresse\n{KIM}"),
        (["-"], "Full Name\nKim Lee"),
        (["-"], f"# exported today\n{KIM}"),
        *((["-"], table) for table in (f"Email\n{KIM}", f'"{KIM}"', f"{KIM};", f"{KIM}\u200b")),
    ],
)
def test_a_bad_term_is_refused_without_being_repeated(
    rdq: Rdq, words: list[str], stdin: str | bytes
) -> None:
    assert "ki" not in rdq("erase", *words, stdin=stdin, exits=2).output


def test_a_role_is_told_what_it_lacks(rdq: Rdq, dead: Dead, db: Connection, database: str) -> None:
    dead.letters(payload=KIM)
    dead.letters(payload=KIM, queue="mails")
    with ExitStack() as stack:
        roles = Roles(database, stack)
        role = roles.grant(roles.create("ada"), "operator", "*")
        dsn = make_conninfo(database, options=f"-c role={role}")
        refused = rdq("erase", KIM, "--yes", "--show-sql", "--dsn", dsn, exits=1).stderr
        assert "rdq.search" not in refused

        roles.grant(role, "admin", "payments")
        db.execute(f"revoke temporary on database {db.info.dbname} from public")
        try:
            refused = rdq("erase", KIM, "--yes", "--dsn", dsn, exits=1).stderr
        finally:
            db.execute(f"grant temporary on database {db.info.dbname} to public")
        assert "may not create temporary tables" in refused
        done = rdq("erase", KIM, "--yes", "--dsn", dsn, exits=8)
    assert "not read: the queues of which you are no admin" in done.stderr
    assert "skipped: 1 task" in done.stdout
    assert (dead.count(), dead.count("mails")) == (0, 1)


def test_a_time_limit_of_the_session_does_not_end_it(
    rdq: Rdq, dead: Dead, db: Connection, database: str
) -> None:
    [letter] = dead.letters()
    db.execute(
        """
        create function slow() returns trigger language plpgsql
        as 'begin perform pg_sleep(0.6); return null; end';
        create trigger slow after delete on rdq.task for each row execute function slow()
        """
    )
    dsn = make_conninfo(database, options="-c statement_timeout=500")
    rdq("erase", "--id", letter, "--dry-run", "--dsn", dsn, exits=3)


@pytest.mark.slow
def test_no_term_reaches_the_log_of_a_server_that_logs_everything(rdq: Rdq) -> None:
    with CopiedServer(chosen_binaries()) as server:
        rdq("migrate", "--dsn", server.dsn())
        with psycopg.connect(server.dsn(), autocommit=True) as db:
            Dead(db).letters(payload=KIM, message=f"no {KIM}")
            db.execute(
                """
                create role ada login;
                select rdq.grant_access('ada', 'admin', '{*}');
                alter role ada set log_statement = 'all';
                alter role ada set log_min_duration_statement = 0;
                alter role ada set log_parameter_max_length_on_error = -1
                """
            )
        done = rdq(
            "erase", KIM, "--reason", f"{KIM} asked", "--yes", "--dsn", server.dsn(user="ada")
        )
        log = server.log.read_text()
    assert "erased: 1 task" in done.stdout
    assert "rdq.search(" in log
    assert "rdq.erase_many(" in log
    assert KIM not in log
    assert KIM.encode().hex() not in log
