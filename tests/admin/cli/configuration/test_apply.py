"""The command apply changes queues and endpoints as the file says, or changes nothing."""

import json
import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from uuid import uuid4

import psycopg
import pytest
from psycopg.types.json import Jsonb

from rdq_admin.cli.configuration import changes, config_file
from rdq_admin.cli.configuration.definitions import Definitions
from rdq_admin.operations.limits import LANE_SETTINGS
from tests.admin.cli.configuration.conftest import Apply, Contents
from tests.conftest import Connect
from tests.support.commands import ROOT, rdq_runner
from tests.support.in_process import in_process
from tests.support.waiting import wait_until

FILE = """
[queues.payments]
max_attempts = 3
backoff_base = "10 seconds"
jitter = 0.5
ladder = [1, "5 seconds"]
keep_dead = "forever"
notify = false
error_rules = [{ match = "Card*", class = "PERMANENT" }]

[queues."mails.eu"]

[endpoints.payments.charge]
url = "https://payments.example.com/charge"
timeout = 10
headers = { authorization = "Bearer s3cr3t" }
secret = "env:CHARGE_SECRET"
response_rules = [{ status = "409", class = "SUCCEEDED" }]
"""


def test_apply_creates_queues_and_endpoints_and_a_second_run_changes_nothing(
    apply: Apply, contents: Contents, db: psycopg.Connection[Any]
) -> None:
    first = apply(FILE).stdout
    assert first.splitlines() == [
        "+ queue mails.eu",
        "+ queue payments",
        "    max_attempts = 3",
        '    backoff_base = "00:00:10"',
        '    ladder = ["00:00:01", "00:00:05"]',
        "    jitter = 0.5",
        '    error_rules = [{"class": "PERMANENT", "match": "Card*"}]',
        "    keep_dead = none",
        "    notify = false",
        "+ endpoint payments charge",
        '    url = "https://payments.example.com/charge"',
        '    timeout = "00:00:10"',
        "    headers = authorization (values not shown)",
        '    secret = "env:CHARGE_SECRET"',
        '    response_rules = [{"class": "SUCCEEDED", "status": "409"}]',
        "3 changed",
    ]
    assert contents.queue("payments", "max_attempts", "lease") == ("3", "00:01:00")
    [endpoint] = db.execute("select timeout::text, secret from rdq.endpoints").fetchall()
    assert endpoint == ("00:00:10", "env:CHARGE_SECRET")
    before = contents()
    assert apply(FILE).stdout == "nothing to change\n"
    assert contents() == before


def test_the_file_decides_the_breaker_and_the_settings_of_its_lanes(
    apply: Apply, contents: Contents, db: psycopg.Connection[Any]
) -> None:
    lane = '[queues.p.breaker]\nshare = 0.3\ncooldown = 5\n[lanes.p."a.b\\u001b"]\n'
    limited = f"{lane}per_second = 0.1"
    assert "~ lane p a.b\\x1b\n    per_second: none -> 0.1\n2 changed" in apply(limited).stdout
    assert contents.queue("p", "breaker ->> 'cooldown'") == ("00:00:05",)
    db.execute("select rdq.pause_lane('p', %s)", ["a.b\x1b"])
    db.execute("""select rdq.set_lane('p', 'other', '{"weight": 2}')""")
    before = contents()
    assert apply(limited).stdout == "nothing to change\n"
    assert contents() == before
    assert "per_second: 0.1 -> none\n1 changed" in apply(lane).stdout
    lanes = db.execute("select blocked_by, own_settings from rdq.lanes").fetchall()
    assert lanes == [("paused", {}), (None, {"weight": 2})]


def test_the_file_in_the_documentation_is_valid(apply: Apply, contents: Contents) -> None:
    page = (ROOT / "docs/reference/configuration.md").read_text(encoding="utf-8")
    [example] = re.findall(r"```toml\n(.*?)```", page, re.DOTALL)
    assert "\n4 changed\n" in apply(example).stdout
    assert contents.queue("payments", "max_attempts", "backoff_base") == ("6", "00:00:30")


def test_a_dry_run_shows_the_same_changes_and_makes_none(apply: Apply, contents: Contents) -> None:
    before = contents()
    shown = apply(FILE, "--dry-run", exits=3).stdout
    assert contents() == before
    assert shown.endswith("3 would be changed; nothing was changed\n")
    done = apply(FILE).stdout
    assert shown.splitlines()[:-1] == done.splitlines()[:-1]
    assert apply(FILE, "--dry-run").stdout == "nothing to change\n"


def test_a_change_shows_the_old_and_the_new_value(apply: Apply, contents: Contents) -> None:
    apply(FILE)
    changed = FILE.replace("max_attempts = 3", "max_attempts = 4").replace("s3cr3t", "other")
    done = apply(changed)
    assert done.stdout.splitlines() == [
        "~ queue payments",
        "    max_attempts: 3 -> 4",
        "~ endpoint payments charge",
        "    headers: authorization (values not shown) -> authorization (values not shown)",
        "2 changed",
    ]


def test_control_characters_in_values_are_escaped(apply: Apply, db: Any) -> None:
    apply(FILE)
    evil = "https://shop.example/\x9b31m\u202e\x7f"
    db.execute("update rdq.endpoint set url = %s", [evil])
    shown = apply(FILE, "--dry-run", exits=3).stdout
    assert r"https://shop.example/\x9b31m\u202e\x7f" in shown
    url = next(line for line in FILE.splitlines() if line.startswith("url"))
    refused = apply(FILE.replace(url, f'url = "{evil[:-1]}"'), exits=1).stderr
    assert r"\x9b31m\u202e" in refused
    assert not {"\x9b", "\u202e", "\x7f"} & {*shown, *refused}


def test_settings_that_the_file_leaves_out_get_their_defaults(
    apply: Apply, contents: Contents, db: psycopg.Connection[Any]
) -> None:
    apply(FILE)
    db.execute("select rdq.alter_queue('payments', %s)", [Jsonb({"lease": "5 minutes"})])
    shorter = FILE.replace("jitter = 0.5\n", "").replace("timeout = 10\n", "")
    assert apply(shorter).stdout.splitlines() == [
        "~ queue payments",
        "    jitter: 0.5 -> 0.2",
        '    lease: "00:05:00" -> "00:01:00"',
        "~ endpoint payments charge",
        '    timeout: "00:00:10" -> "00:00:30"',
        "2 changed",
    ]


def test_queues_and_endpoints_not_in_the_file_are_left_alone_and_listed(
    apply: Apply, contents: Contents, db: psycopg.Connection[Any]
) -> None:
    db.execute("select rdq.create_queue('by-hand', %s)", [Jsonb({"max_attempts": 2})])
    db.execute("select rdq.set_endpoint('by-hand', 'send', 'https://example.com')")
    done = apply("[queues.payments]\n")
    assert "queue by-hand is not in the file: left alone" in done.stdout
    assert "endpoint by-hand send is not in the file: left alone" in done.stdout
    assert contents.queue("by-hand", "max_attempts") == ("2",)


def test_a_paused_queue_stays_paused(apply: Apply, contents: Contents, db: Any) -> None:
    apply("[queues.payments]\n")
    db.execute("select rdq.pause_queue('payments', 'bank is down')")
    apply("[queues.payments]\nmax_attempts = 2\n")
    assert contents.queue("payments", "max_attempts", "pause_reason") == ("2", "bank is down")


@pytest.mark.parametrize(
    ("text", "complaints"),
    [
        ("[queues.p]\nmax_atempts = 3", ["queues.p.max_atempts: ", "did you mean max_attempts?"]),
        ("[queues.p]\nback-off-base = 3", ["queues.p.back-off-base: ", "mean backoff_base?"]),
        ("[queues.p]\nzzz = 3", ["queues.p.zzz: ", "the known keys are ambiguous_attempts, b"]),
        ("[queues.p]\npaused_at = 'x'", ["queues.p.paused_at: there is no such key"]),
        ("[queues.mails.eu]", ["queues.mails.eu: ", "a name with a dot must be in quotes"]),
        ("[queues.p.handlers.a.b.c]\njitter = 0", ['in quotes: [queues.p.handlers."a.b.c"]']),
        ("[queues.p.handlers]\na.ladder.jitter = 0", ['quotes: [queues.p.handlers."a.ladder"]']),
        ("[access.a.b]\nviewer = ['*']", ["access.a.b: ", "a name with a dot must be in quotes"]),
        ("[runner]\nqueues = {a.b = 2}", ["runner.queues: ", "with a dot must be in quotes"]),
        ("[queues.p]\nmax_attempts = 0", ["queues.p.max_attempts: setting max_attempts is not v"]),
        ("[queues.p]\nmax_attempts = 0", ["max_attempts is a whole number from 1 to 10000."]),
        ("[queues.p]\nlease = 'soon'", ["queues.p.lease: ", 'is not valid: "soon"']),
        ("[queues.p.breaker]\nshare = 2", ["queues.p.breaker: setting breaker.share is not valid"]),
        ("[lanes.p.a]\nwieght = 2", ['lanes.p.a: queue "p" does not', "did you mean weight?"]),
        ("[queues.p]\n[lanes.p]\na.burst = 0\n'' = {}", ["lanes.p.a.burst: ", 'lanes.p."": lane']),
        ("[queues.P]", ["queues.P: queue is not a valid name: 'P'"]),
        ('[queues."mails.EU"]', ['queues."mails.EU": queue is not a valid name']),
        ("[endpoints.p.h]\nurl = 'https://x'", ['endpoints.p.h: queue "p" does not exist']),
        ("[queues.p]\n[endpoints.p.h]\nurl = 'ftp://x'", ["endpoints.p.h.url: url is not valid"]),
        ("[queues.p]\n[endpoints.p.h]\n", ["endpoints.p.h: url is not valid: null"]),
        ("[queues.p]\n[endpoints.p.h]\nurll = 'x'", ["endpoints.p.h.urll: ", "did you mean url?"]),
        (
            "[queues.p]\n[endpoints.p.h]\nurl = 'https://x'\nsecret = 'hunter2'",
            ["endpoints.p.h.secret: secret is not a reference", "env:NAME"],
        ),
        (
            "[queues.p]\n[endpoints.p.h]\nurl = 'https://x'\ntimeout = 'soon'",
            ["endpoints.p.h.timeout: ", "interval"],
        ),
        (
            "[queues.p]\n[endpoints.p.h]\nurl = 'https://x'\ntimeout = true",
            ["endpoints.p.h", "interval"],
        ),
        (
            "[queues.p]\n[endpoints.p.h]\nurl = 'https://x'\nheaders = { host = 'x' }",
            ["endpoints.p.h.headers: headers is not valid"],
        ),
    ],
)
def test_a_refused_value_is_reported_with_its_file_and_key(
    apply: Apply, contents: Contents, file: Any, text: str, complaints: list[str]
) -> None:
    before = contents()
    done = apply("[queues.another]\n" + text, exits=1)
    for complaint in complaints:
        assert complaint in done.stderr
    assert f"{file}: " in done.stderr
    assert "hunter2" not in done.stderr + done.stdout
    assert contents() == before


@pytest.mark.parametrize(
    ("queue", "keys"),
    [("p", ["queues.p.lease", "lanes.p.b.burst"]), ("P", ["queues.P"])],
)
def test_a_refused_queue_is_not_said_to_be_missing(
    apply: Apply, queue: str, keys: list[str]
) -> None:
    text = f"""
        queues.{queue}.lease = 'soon'
        lanes.{queue} = {{ a.burst = 1, b.burst = 0 }}
        endpoints.{queue}.h.url = 'https://example.com/'
    """
    assert re.findall(r"toml: (\S+):", apply(text, exits=1).stderr) == keys


def test_all_errors_are_shown_at_once(apply: Apply, contents: Contents) -> None:
    before = contents()
    done = apply(
        "[queues.a]\nleese = 1\njiter = 1\n[queues.b]\nlease = 0\n[endpoints.a.h]\nurl = 'x'",
        exits=1,
    )
    assert len(done.stderr.splitlines()) == 4
    assert contents() == before


def test_every_setting_of_a_queue_can_be_given(db: psycopg.Connection[Any]) -> None:
    rules = {key for (key,) in db.execute("select key from rdq._setting_definitions()")}
    definitions = Definitions(db)
    assert set(definitions.setting_names()) == rules
    [(of_lanes,)] = db.execute("select rdq._checked_lane_settings(null)")
    assert set(LANE_SETTINGS) == set(of_lanes)
    assert definitions.endpoint_names() == ["url", "timeout", "headers", "secret", "response_rules"]


def test_concurrent_runs_wait_for_each_other(
    database: str, apply: Apply, contents: Contents, file: Any, db: psycopg.Connection[Any]
) -> None:
    apply("[queues.payments]\n")
    file.write_text(FILE)
    results: list[Any] = []

    def run() -> None:
        results.append(rdq_runner("apply", "--config", file, RDQ_DSN=database))

    threads = [threading.Thread(target=run) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert [done.returncode for done in results] == [0, 0, 0]
    assert sorted(done.stdout.splitlines()[-1] for done in results) == [
        "3 changed",
        "nothing to change",
        "nothing to change",
    ]


def test_the_session_that_holds_the_lock_is_named(
    db: psycopg.Connection[Any], connect: Connect, file: Path
) -> None:
    file.write_text(FILE)
    stranger = connect()
    stranger.execute("select pg_advisory_lock(hashtextextended('rdq-runner apply', 0))")
    holder = f"process {stranger.info.backend_pid} of role .*; nothing was changed"
    with pytest.raises(psycopg.errors.LockNotAvailable, match=holder):
        changes.apply(db, config_file.load(file), wait_seconds=0.1)
    assert db.execute("select count(*) from rdq.queues").fetchone() == (0,)


@pytest.fixture
def operator(db: psycopg.Connection[Any]) -> Iterator[str]:
    """A role that may not change settings."""
    yield from make_role(db, "operator", "*")


@pytest.fixture
def admin(db: psycopg.Connection[Any]) -> Iterator[str]:
    """A role that may change the settings of one queue."""
    yield from make_role(db, "admin", "payments")


def make_role(db: psycopg.Connection[Any], capability: str, queues: str) -> Iterator[str]:
    """Create a role with a capability for the duration of the test."""
    role = f"rdq_{capability}_{uuid4().hex}"
    db.execute(f"create role {role}".encode())
    db.execute("select rdq.grant_access(%s, %s, array[%s])", [role, capability, queues])
    yield role
    db.execute(f"drop owned by {role}; drop role {role}".encode())


def test_a_role_without_the_right_gets_a_one_line_error(
    database: str, operator: str, apply: Apply, file: Any, db: Any
) -> None:
    file.write_text("[queues.payments]\n")
    done = in_process("apply", "--config", file, RDQ_DSN=database, PGOPTIONS=f"-c role={operator}")
    assert done.returncode == 1
    assert done.stderr.startswith("Error: ")
    assert "permi" in done.stderr
    assert "Traceback" not in done.stderr


def test_an_admin_of_some_queues_can_apply_a_file_about_them(
    database: str, admin: str, file: Any, db: psycopg.Connection[Any], contents: Contents
) -> None:
    db.execute("select rdq.create_queue('mails')")
    environment = {"RDQ_DSN": database, "PGOPTIONS": f"-c role={admin}"}
    file.write_text("[queues.payments]\nmax_attempts = 2\n")
    done = in_process("apply", "--config", file, **environment)
    assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "1 changed"), done.stderr
    file.write_text("[queues.mails]\nmax_attempts = 2\n")
    done = in_process("apply", "--config", file, **environment)
    assert done.returncode == 1
    assert f"{file}: queues.mails: role" in done.stderr


def test_a_database_without_rdq_has_its_own_message(
    apply: Apply, db: psycopg.Connection[Any]
) -> None:
    db.execute("drop schema rdq cascade")
    assert "run rdq-runner migrate" in apply("[queues.payments]\n", exits=1).stderr


def test_apply_without_a_file_is_a_usage_error(database: str) -> None:
    done = in_process("apply", RDQ_DSN=database)
    assert done.returncode == 2
    assert "--config rdq.toml" in done.stderr


PROTECTIONS = {
    "handlers": {"refund": {"max_attempts": 3}},
    "redact": ["$.card"],
    "dedupe_while": "live",
    "lane_order": "strict",
    "lane_by": "handler",
    "lane_on_dead": "park",
    "ambiguous_attempts": 1,
    "vanish_limit": 1,
}


def settings_of(db: psycopg.Connection[Any]) -> Any:
    return db.execute("select settings from rdq.queue_settings where queue = 'q'").fetchall()[0][0]


def test_protections_stay_and_are_listed_until_the_file_names_them(apply: Apply, db: Any) -> None:
    apply("[queues.q]\n")
    defaults = settings_of(db)
    db.execute("select rdq.alter_queue('q', %s)", [Jsonb(PROTECTIONS)])
    for options in ["--dry-run"], []:
        assert apply("[queues.q]\n", *options).stdout.splitlines() == [
            *(
                f"  queue q: {name} = {json.dumps(value)} is not in the file: left alone"
                for name, value in PROTECTIONS.items()
            ),
            "nothing to change",
        ]
    assert settings_of(db) == defaults | PROTECTIONS
    alone = PROTECTIONS.keys() - {"lane_by", "lane_on_dead"}
    named = [f"{name} = {json.dumps(defaults[name])}" for name in alone]
    assert "left alone" not in apply("\n".join(["[queues.q]", *named])).stdout
    assert settings_of(db) == defaults


def test_other_limits_than_1_get_their_defaults(apply: Apply, db: Any) -> None:
    apply("[queues.q]\n")
    defaults = settings_of(db)
    apply('[queues.q]\nambiguous_attempts = 2\nvanish_limit = 2\nlane_by = "handler"\n')
    apply("[queues.q]\n")
    assert settings_of(db) == defaults


def test_the_1_of_a_handler_stays_until_the_file_gives_another_value(apply: Apply, db: Any) -> None:
    by_hand = {"handlers": {"charge": {"ambiguous_attempts": 1, "jitter": 0}}}
    by_hand["handlers"]["mail"] = {"max_attempts": 1}
    db.execute("select rdq.create_queue('q', %s)", [Jsonb(by_hand)])
    shown = apply("[queues.q.handlers.mail]\njitter = 0\n").stdout
    assert "queue q: handlers.charge.ambiguous_attempts = 1 is not in the file" in shown
    kept = {"charge": {"ambiguous_attempts": 1}, "mail": {"jitter": 0, "max_attempts": 1}}
    assert settings_of(db)["handlers"] == kept
    apply("[queues.q.handlers]\ncharge = 3\n", exits=1)
    apply("[queues.q.handlers.charge]\nambiguous_attempts = 2\n")
    kept = {"charge": {"ambiguous_attempts": 2}, "mail": {"max_attempts": 1}}
    assert settings_of(db)["handlers"] == kept


def test_a_1_that_is_set_while_apply_begins_stays(apply: Apply, connect: Connect, db: Any) -> None:
    apply("[queues.q]\nambiguous_attempts = 2\n")
    blocks = """select exists (
        select from pg_locks
        where not granted and pg_backend_pid() = any (pg_blocking_pids(pid)))"""
    with ThreadPoolExecutor(1) as pool, (operator := connect()).transaction():
        operator.execute("""select rdq.alter_queue('q', '{"ambiguous_attempts": 1}')""")
        applied = pool.submit(apply, "[queues.q]\n")
        wait_until(lambda: applied.done() or operator.execute(blocks).fetchall() == [(True,)])
    applied.result()
    assert settings_of(db)["ambiguous_attempts"] == 1


def test_a_target_that_the_admin_may_not_see_is_left_alone(
    database: str, admin: str, file: Any, db: psycopg.Connection[Any]
) -> None:
    target = {"queue": "refunds", "handler": "refund"}
    db.execute("select rdq.create_queue('refunds')")
    db.execute("select rdq.create_queue('payments', %s)", [Jsonb({"on_dead": target})])
    for text in "", 'on_dead = {queue = "refunds", handler = "refund"}':
        file.write_text(f"[queues.payments]\n{text}")
        done = in_process("apply", "--config", file, RDQ_DSN=database, PGOPTIONS=f"-c role={admin}")
        assert done.stdout.splitlines()[-1] == "nothing to change"
        assert ("left alone" in done.stdout) == (not text)
        assert "refund" not in done.stdout
    stored = db.execute("select on_dead from rdq.queues where queue = 'payments'")
    assert stored.fetchall() == [(target,)]
