"""``--all-nodes`` and ``cluster drain`` on two plain servers, in one file because of the second."""

import json
import shlex
import urllib.request
from uuid import uuid4

import psycopg
import pytest

from rdq_admin.cluster.drain import DrainError, drain
from rdq_admin.cluster.findings import between
from rdq_admin.cluster.nodes import NodesError, listed
from rdq_runner.database import conninfo
from tests.admin.cluster.citus.shop import ask, value
from tests.admin.cluster.load import STRICT, Load, drain_with_kills
from tests.support.commands import rdq_runner
from tests.support.dead_letters import Dead
from tests.support.in_process import in_process
from tests.support.invariants import assert_conserved
from tests.support.runners import RunnerProcess
from tests.support.terminal import Terminal
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

DEAD = "select count(*) from rdq.dead"
PAUSES = "select queue, pause_reason from rdq.queue where paused_at is not null"
ENVELOPES = "select id, rdq.envelope(id) - 'next_attempt_at' from rdq.task order by id"


def create(pair, queue="q", settings="{}"):
    for node in (pair.a, pair.b):
        ask(node.dsn, "select rdq.create_queue(%s, %s)", queue, settings)


def submit(node, options="", queue="q"):
    return value(node.dsn, f"select rdq.submit(%s, 'ok', '{{}}'::json {options})", queue)


def bury(node, error_type="Timeout", options="", queue="q"):
    error = json.dumps({"type": error_type, "message": "no answer", "class": "PERMANENT"})
    return submit(node, f", error => '{error}' {options}", queue)


def claim(node):
    return ask(node.dsn, "select task_id, claim_token from rdq.claim('{q}', 'r', lease => '1h')")


def complete(node, lease):
    ask(node.dsn, "select rdq.complete(%s, %s)", *lease)


def test_nodes_share_the_renewed_password_and_their_names_never_have_it():
    dsn = conninfo.with_password_from("echo secret", "user=me hostaddr=127.0.0.1")
    nodes = listed(dsn, ["host=a port=1", "postgresql://b:2/x", "host=b port=2 dbname=y"])
    assert [node.name for node in nodes] == ["a:1", "b:2/x", "b:2/y"]
    found = conninfo.parameters(nodes[0].dsn)
    assert (found["user"], found["password"], "hostaddr" in found) == ("me", "secret", False)
    assert "secret" not in repr(listed("", ["host=a password=secret"]))
    with pytest.raises(NodesError, match="given twice"):
        listed("", ["host=a", "host=a"])


def test_options_that_cannot_work_are_refused(database):
    done = in_process("dlq", "list", "--all-nodes", RDQ_DSN=database)
    assert (done.returncode, "--node" in done.stderr) == (1, True)
    assert in_process("dlq", "list", "--node", database).returncode == 2
    assert "No such option" in in_process("dlq", "import", "-", "--all-nodes").stderr


def test_lists_name_the_node_and_causes_are_added_up(pair):
    create(pair)
    ids = [bury(pair.a), bury(pair.b), bury(pair.a), bury(pair.b, "Refused")]
    assert [(row["task_id"], row["node"]) for row in pair.json("dlq", "list")] == [
        (str(id_), node.name) for id_, node in zip(ids[::-1], [pair.b, pair.a] * 2, strict=True)
    ]
    timeouts, refused = pair.json("dlq", "groups")
    assert (timeouts["count"], timeouts["share"], refused["share"]) == (3, 0.75, 0.25)
    assert timeouts["nodes"] == sorted([pair.a.name, pair.b.name])
    assert (timeouts["sample_task_id"], timeouts["messages"][0]["count"]) == (str(ids[2]), 3)
    assert pair.command("dlq", "groups", "--by", "handler").stdout.split("\n")[1].split()[1] == "4"


def test_an_id_is_found_on_the_node_that_has_it(pair):
    create(pair)
    id_ = str(bury(pair.b))
    done = pair.command("dlq", "redrive", id_, "--json")
    assert (done.returncode, done.stderr) == (0, "")
    assert [(row["node"], row["task_id"]) for row in json.loads(done.stdout)] == [
        (pair.b.name, id_)
    ]
    missing = pair.command("dlq", "show", str(uuid4()))
    assert (missing.returncode, missing.stderr.count("Error")) == (4, 1)


def test_a_change_asks_once_after_all_previews_and_takes_only_what_they_showed(pair):
    create(pair)
    bury(pair.a), bury(pair.b), bury(pair.b)
    assert pair.command("dlq", "purge", "--all").returncode == 5
    with Terminal("", "dlq", "purge", "--all", "--all-nodes", *pair.options) as terminal:
        terminal.expect("Do all of this?")
        assert terminal.output.count("that died before") == 2
        bury(pair.a)
        terminal.type("y")
        assert (terminal.ended(), terminal.output.count("[y/N]")) == (0, 1)
    assert (value(pair.a.dsn, DEAD), value(pair.b.dsn, DEAD)) == (1, 0)


def test_a_node_that_is_down_is_named_and_stops_only_its_own_work(pair, tmp_path):
    create(pair)
    bury(pair.a), submit(pair.b)
    pair.server.stop()
    done = pair.command("dlq", "redrive", "--all", "--yes", "--json")
    assert (done.returncode, f"Error: {pair.b.name}: " in done.stderr) == (1, True)
    assert [row["node"] for row in json.loads(done.stdout)] == [pair.a.name]
    succeeded = "select count(*) from rdq.tasks where status = 'SUCCEEDED'"
    options = ("--all-nodes", *pair.options, "--metrics-port", "0")
    with RunnerProcess("", tmp_path, *options) as runner:
        port = runner.line("metrics are served")["port"]
        wait_until(lambda: value(pair.a.dsn, succeeded))

        def get(path):
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/{path}") as response:
                return response.read().decode()

        assert json.loads(get("healthz"))["ok"]
        available = 'rdq_database_available{{node="{}"}} {}'.format
        wait_until(lambda: available(pair.b.name, 0) in get("metrics"))
        wait_until(lambda: available(pair.a.name, 1) in get("metrics"))
        pair.server.start()
        wait_until(lambda: value(pair.b.dsn, succeeded))
        assert runner.stop() == 0

    def named(event):
        return {line.get("node") for line in runner.events if line["event"] == event}

    assert pair.b.name in named("database unavailable")
    assert named("runner stopped") == {pair.a.name, pair.b.name}


def test_the_doctor_names_what_differs_and_apply_mends_it(pair, bare, tmp_path):
    ask(pair.a.dsn, "select rdq.create_queue('q', '{\"max_attempts\": 2}'), rdq.create_queue('r')")
    ask(pair.b.dsn, "select rdq.create_queue('q')")
    found = [(f["node"], f["finding"]) for f in pair.json("doctor", "--node", bare)]
    a, b, empty = (node.name for node in listed("", [pair.a.dsn, pair.b.dsn, bare]))
    assert {
        (empty, "there is no rdq in this database: run rdq-runner migrate"),
        (b, f'queue "q" differs between {a} and {b} in max_attempts'),
        (b, f'queue "r" exists on {a}, but not on {b}'),
        (a, "no runner has been seen on this node in the last 30 seconds"),
    } <= set(found)
    (config := tmp_path / "rdq.toml").write_text("[queues.q]\nmax_attempts = 2\n[queues.r]\n")
    assert pair.command("apply", "--config", config, "--dry-run").returncode == 3
    assert f"{pair.b.name}: 2 changed" in pair.command("apply", "--config", config).stdout
    assert not [f for f in pair.json("doctor") if "differs" in f["finding"]]


def test_the_doctor_names_pauses_lanes_and_grants_that_differ_and_its_advice_pauses_all(pair):
    def found():
        return [f for _, f in between([pair.a, pair.b], None) if f.subject != "runners"]

    create(pair)
    ask(
        pair.a.dsn,
        "select rdq.pause_queue('q'), rdq.pause_lane('q', '-x y'), rdq.set_lane('q', 'z', %s),"
        " rdq.grant_access('pg_monitor', 'worker')",
        '{"max_running": 1}',
    )
    a, b = pair.a.name, pair.b.name
    assert [f.finding for f in found()] == [
        f'worker "pg_monitor" exists on {a}, but not on {b}',
        f'the setting of lane "z" of queue "q" exists on {a}, but not on {b}',
        f"it is paused on {a}, but not on {b}",
        f'lane "-x y" is paused on {a}, but not on {b}',
    ]
    for finding in found()[2:]:
        words = shlex.split(finding.advice, comments=True)
        assert rdq_runner(*words[1:3], *pair.options, *words[3:]).returncode == 0
    assert len(found()) == 2


def test_a_drain_goes_on_once_the_queue_of_an_intake_is_emptied(pair):
    create(pair)
    submit(pair.a)
    complete(pair.a, claim(pair.a)[0])
    for node in (pair.a, pair.b):
        ask(node.dsn, "select rdq.source_seen('q', 'kafka', false, '1 min', '1 h')")
    for node in (pair.b, pair.a):
        ask(node.dsn, "insert into rdq.origin values (%s, 'k', 'c')", letter := bury(node))
    with pytest.raises(DrainError, match="has the letters of a broker"):
        drain(pair.a, [pair.b], None)
    ask(pair.a.dsn, "select rdq.purge(%s)", letter)
    said = []
    assert drain(pair.a, [pair.b], None, report=said.append) == {pair.b.name: 1}
    assert said[-1] == f"q has had an intake: connect it to {pair.b.name}"


def test_a_drain_refuses_endpoints_whose_headers_differ_and_does_not_show_them(pair):
    create(pair)
    endpoint = "select rdq.set_endpoint('q', 'h', 'https://example.com/', headers => %s)"
    ask(pair.a.dsn, endpoint, '{"x-key": "secret"}'), ask(pair.b.dsn, endpoint, "{}")
    with pytest.raises(DrainError, match="in headers: run"):
        drain(pair.a, [pair.b], None)


def test_recovery_goes_on_after_a_drain_with_its_stops_and_without_a_lost_letter(pair):
    with conninfo.connect(pair.a.dsn) as a, conninfo.connect(pair.b.dsn) as b:
        old, new = Dead(a), Dead(b)
        old.outage(30)
        old.probe(succeed=True)  # so that a run is under way, with ten letters out
        stopped = old.outage(2, queue="mails")
        [(restored,)] = a.execute("select task_id from rdq.dead where queue = 'payments' limit 1")
        a.execute("select rdq.archive(%(id)s), rdq.restore(%(id)s)", {"id": restored})
        a.execute("delete from rdq.recovery_task where task_id = %s", [restored])
        # The new node gets the setting after the letters have died.
        for queue in ("payments", "mails"):
            assert not pair.command(
                "queue", "alter", queue, "recover=true", "max_attempts=1"
            ).returncode
        assert not pair.command("recovery", "stop", "mails", stopped).returncode

        assert drain(pair.a, [pair.b], None) == {pair.b.name: 32}
        assert (new.count(), new.count("mails")) == (29, 2)
        new.tick()
        listed = [r for r in pair.json("recovery", "list") if r["node"] == pair.b.name]
        assert {(r["state"] == "STOPPED", r["tasks"]) for r in listed} == {(False, 28), (True, 2)}

        def deliver():
            new.end_rests()
            new.work(succeed=True)
            return b.execute("select from rdq.attempt where outcome = 'SUCCEEDED'").rowcount == 29

        wait_until(deliver)
        dead = "select task_id from rdq.dead_letters where queue = 'payments'"
        assert b.execute(dead).fetchall() == [(restored,)]
        assert not pair.command("recovery", "resume", "mails", stopped).returncode
        assert "STOPPED" not in pair.command("recovery", "list").stdout


def test_a_drain_moves_tasks_as_they_are_and_keeps_what_was_stopped(pair):
    create(pair), create(pair, "strict", STRICT)
    submit(pair.a)
    complete(pair.a, claim(pair.a)[0])
    keyed = submit(pair.a, ", dedupe_key => 'k'")
    ask(pair.a.dsn, "select rdq.archive(%s)", bury(pair.a))
    bury(pair.a, options=", lane => 'blocked'", queue="strict")
    for lane in ("blocked", "paused"):
        submit(pair.a, f", lane => '{lane}'", "strict")
    ask(pair.a.dsn, "select rdq.pause_lane('strict', 'paused'), rdq.pause_queue('q', 'mine')")
    ask(pair.a.dsn, "select rdq.note_cause(queue, fingerprint, note => 'known') from rdq.dead")
    before = ask(pair.a.dsn, ENVELOPES)
    done = rdq_runner("cluster", "drain", pair.a.name, "--to", pair.b.name, "--yes", *pair.options)
    assert done.stdout == f"6 tasks moved to {pair.b.name}\n", done.stderr
    assert (ask(pair.a.dsn, ENVELOPES), ask(pair.b.dsn, ENVELOPES)) == ([], before)
    assert ask(pair.b.dsn, PAUSES) == [("q", "mine")]
    assert submit(pair.b, ", dedupe_key => 'k'") == keyed
    assert value(pair.b.dsn, "select count(*) from rdq.claim('{strict}', 'r', 9)") == 0
    assert value(pair.b.dsn, "select note from rdq.cause_note") == "known"
    for node in (pair.a, pair.b):
        with psycopg.connect(node.dsn) as db:
            assert_conserved(db)


def test_a_submit_that_is_repeated_during_a_drain_does_not_run_again(pair):
    create(pair)
    done = submit(pair.a)
    complete(pair.a, claim(pair.a)[0])
    submit(pair.b, f", task_id => '{done}'")
    keyed = {submit(node, ", dedupe_key => 'k'") for node in (pair.a, pair.b)}
    drain(pair.a, [pair.b], None)
    assert dict(ask(pair.b.dsn, "select task_id, status from rdq.tasks")) == {
        done: "SUCCEEDED"
    } | dict.fromkeys(keyed, "PENDING")


def test_a_drain_refuses_what_it_cannot_carry_before_it_pauses_anything(pair):
    ask(pair.a.dsn, "select rdq.create_queue('q')")
    bury(pair.a), bury(pair.a)
    slowly = '{"per_second": 0.001, "slow_start": false}'
    ask(pair.a.dsn, """select rdq.start_run('redrive', '{"queue": "q"}', %s)""", slowly)
    with pytest.raises(DrainError, match=r'(?s)queue "q" exists on .* redrive \S+ has not ended'):
        drain(pair.a, [pair.b], None)
    assert ask(pair.a.dsn, PAUSES) == []


def test_a_drain_takes_a_checkpoint_along(pair):
    create(pair)
    letter = bury(pair.a)
    ask(pair.a.dsn, "select rdq.set_checkpoint(%s, '60')", letter)
    drain(pair.a, [pair.b], None)
    assert value(pair.b.dsn, "select checkpoint from rdq.checkpoint(%s)", letter) == 60


def overrule(node, **policy):
    ask(node.dsn, "select rdq.alter_queue('q', %s)", json.dumps({"handlers": {"ok": policy}}))


def declare(node, **policies):
    ask(node.dsn, "select rdq.declare_policies('{q}', %s)", json.dumps(policies))


def fail(node, **failure):
    """Make the task due, and fail it; return its status."""
    ask(node.dsn, "update rdq.due set due_at = now()")
    [(task, token)] = claim(node)
    if progress := failure.pop("checkpoint", None):
        ask(node.dsn, "select rdq.save_checkpoint(%s, %s, %s)", task, token, str(progress))
    report = "select status from rdq.report(array[%s], array[%s], array[%s::jsonb])"
    return value(node.dsn, report, task, token, json.dumps({"type": "Oops", **failure}))


BUSY = {"raised": [[{"status": 429}]]}


def test_a_drain_brings_the_policies_that_a_node_lacks_before_any_task(pair):
    create(pair)
    overrule(pair.a, max_attempts=30, jitter=0), overrule(pair.b, max_attempts=30)
    declare(pair.a, ok={"vanish_limit": 2}, other={"max_attempts": 2, "jitter": 0})
    declare(pair.b, other={"max_attempts": 3})
    submit(pair.a), claim(pair.a)
    with pytest.raises(DrainError, match="running or locked"):
        drain(pair.a, [pair.b], None, wait_seconds=0)
    handlers = value(pair.b.dsn, "select settings -> 'handlers' from rdq.queue_settings")
    assert handlers == {"ok": {"max_attempts": 30, "jitter": 0}}
    declared = value(pair.b.dsn, "select rdq.declared_policies('q')")
    assert declared == {"ok": {"vanish_limit": 2}, "other": {"max_attempts": 3}}


def test_a_drain_refuses_a_node_on_which_an_operator_has_set_another_policy(pair):
    create(pair)
    overrule(pair.a, max_attempts=30), overrule(pair.b, max_attempts=2)
    with pytest.raises(DrainError, match=r'queue "q" differs .* in handlers'):
        drain(pair.a, [pair.b], None)
    assert ask(pair.a.dsn, PAUSES) == []


@pytest.mark.parametrize(
    ("failures", "left"), [([BUSY] * 4, 4), ([{}, {}, {}, {"checkpoint": 1}, {}], 3)], ids=repr
)
def test_busy_failures_and_progress_count_the_same_after_a_move(pair, failures, left):
    create(pair)
    submit(pair.a)
    assert {fail(pair.a, **failure) for failure in failures} == {"PENDING"}
    before = ask(pair.a.dsn, ENVELOPES)
    drain(pair.a, [pair.b], None)
    assert ask(pair.b.dsn, ENVELOPES) == before
    assert [fail(pair.b) for _ in range(left)] == ["PENDING"] * (left - 1) + ["DEAD"]


def test_a_drain_refuses_nodes_of_different_revisions(pair, bare, release_of):
    release_of("75b5c95c").run(bare, "migrate")
    _, older = listed("", [str(pair.a.dsn), bare])
    for node in (pair.a, older):
        ask(node.dsn, "select rdq.create_queue('q')")
        submit(node)
    for source, target in ((pair.a, older), (older, pair.a)):
        with pytest.raises(DrainError, match=r"has revision \d+, and the drain needs \d+"):
            drain(source, [target], None)
        assert ask(source.dsn, "select paused, due from rdq.queue_stats") == [(False, 1)]


def test_a_drain_refuses_a_node_to_which_a_producer_could_not_submit(pair):
    create(pair)
    ask(pair.a.dsn, "select rdq.grant_access('pg_monitor', 'producer', '{q,r}')")
    with pytest.raises(DrainError, match='producer "pg_monitor" exists on'):
        drain(pair.a, [pair.b], None)
    ask(pair.b.dsn, "select rdq.grant_access('pg_monitor', 'producer', '{r,q}')")
    assert not drain(pair.a, [pair.b], None)


def test_the_doctor_does_not_advise_to_resume_what_a_drain_has_paused(db):
    db.execute("select rdq.create_queue('q')")
    db.execute("select rdq._set_pause('q', true, rdq._drain_reason('old:5432'))")
    db.execute("update rdq.queue set paused_at = paused_at - interval '2 days'")
    [(advice,)] = db.execute("select advice from rdq.doctor() where subject = 'q'").fetchall()
    assert "in a shell: rdq-runner doctor --all-nodes" in advice
    assert "resume_queue" not in advice


def test_a_drain_that_is_killed_at_every_step_loses_doubles_and_reorders_nothing(pair):
    create(pair, "strict", STRICT), create(pair, "loose", '{"backoff_base": 0.05}'), create(pair)
    submit(pair.a)
    [lease] = claim(pair.a)
    with Load(pair.a.dsn, [pair.a.dsn, pair.b.dsn], ["strict"], "loose") as load:
        with pytest.raises(DrainError, match="queues are still paused"):
            drain(pair.a, [pair.b], None, wait_seconds=0)
        assert "drain" in {finding["subject"] for finding in pair.json("doctor")}
        complete(pair.a, lease)
        ask(pair.a.dsn, "select rdq.purge(%s)", lease[0])
        with load.turn:
            with psycopg.connect(pair.a.dsn, autocommit=True) as db:
                load.submit(db, 120)
            load.dsn = pair.b.dsn
        assert drain_with_kills("", [pair.a.dsn, pair.b.dsn]) > 15
        assert value(pair.a.dsn, "select count(*) from rdq.task") == 0
        load.assert_each_ran_once_and_in_order()
