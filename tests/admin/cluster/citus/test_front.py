"""The front takes every submit that one server takes, and stores it on the node that owns it."""

import json
import os
import re
import subprocess
import sys
from uuid import uuid4

import psycopg
import pytest

import rdq_runner as rdq
from rdq_admin.cluster.install import ClusterError, install, spread
from rdq_admin.cluster.nodes import listed
from rdq_runner.database.version import REVISION
from rdq_runner.schema.install_statement import install_statement
from rdq_runner.schema.migrate import migrate
from rdq_runner.schema.uninstall import uninstall
from rdq_runner.tasks.batches import stacks_once
from tests.admin.cluster.citus.shop import (
    as_role,
    ask,
    name_of,
    open_shop,
    orders_on,
    queue_on,
    tasks_by_node,
    value,
)
from tests.runner.schema.releases import SECOND, Release
from tests.support.commands import ROOT, rdq_runner
from tests.support.runners import RunnerProcess
from tests.support.stacks import RECORDED, awkward, hand_over, submit_text
from tests.support.waiting import wait_until

STORED = """
select to_jsonb(t) - 'id' - 'created_at' - 'seq' - 'give_up_at',
  (select count(*) from rdq.attempt a where a.task_id = t.id)
from unnest(%s::uuid[]) with ordinality i (id, place) join rdq.task t on t.id = i.id
order by i.place
"""
PRODUCER = """
import sys, psycopg, rdq_runner
with psycopg.connect(sys.argv[1]) as db:
    rdq_runner.submit(db, sys.argv[2], "raise", {"error": "refused"})
"""
ITEMS = """'[{"handler": "h", "payload": {"b":  1.0, "a": "\\\\"}, "lane": "x"},
  {"handler": "h", "payload_base64": "AP8=", "max_attempts": 3}]'"""
ACCEPTED = [
    r"submit(%(q)s, 'h', '\x005c27ff'::bytea)",
    r"submit(%(q)s, 'h', E'back\\slash ''é'' {}')",
    """submit(%(q)s, 'h', '{"b":  1, "a": 2}'::json)""",
    """submit(%(q)s, 'h', '{"b":  1, "a": 2}'::jsonb, '{"k": "v"}', '2999-01-02 03:04:05.678Z',
      '2999-02-01Z', 3, null, 'v2', '{"type": "E"}', null, 'a/b', 'lane')""",
    r"""submit_many(%(q)s, '{a,b}', array['\x00', '']::bytea[], '{a/b,NULL}')""",
    """submit_many(%(q)s, '{a,b}', '{x,"y\\\\"}'::text[],
      options => array[null, '{"lane": "l"}']::jsonb[])""",
    *(f"submit_many(%(q)s, {ITEMS}::{type_})" for type_ in ("text", "json", "jsonb")),
    "submit_many(%(q)s, '[]')",
    "submit_many(%(q)s, '{}', '{}'::bytea[])",
]
REFUSED = [
    "submit('absent', 'h', '')",
    "submit(null, 'h', '')",
    "submit('forbidden', 'h', '')",
    "submit(%(q)s, 'No Name', '')",
    "submit(%(q)s, 'h', null::bytea)",
    "submit(%(q)s, 'h', repeat('x', 2000000))",
    "submit(%(q)s, 'h', '', headers => 'null')",
    "submit(%(q)s, 'h', '', run_at => 'infinity')",
    "submit_many(%(q)s, '{a,b}', '{x}'::text[])",
    "submit_many(%(q)s, '{a,b,c,d,e,F}', '{1,2,3,4,5,6}'::text[])",
    "submit_many(%(q)s, '{}'::jsonb)",
    "submit_many(%(q)s, null::text)",
    "submit_many(%(q)s, '[oops')",
    """submit_many(%(q)s, '[{"handler": "a", "payload": 1}, 7]')""",
    r"""submit_many(%(q)s, '[{"handler": "a", "payload": 1}, {"payload": "\u0000"}]')""",
    "max_payload_bytes('absent')",
    "withdraw('absent', 'k')",
    "withdraw('forbidden', 'k')",
    "withdraw(null, 'k')",
    "withdraw(%(q)s, null)",
]


def on_nodes(cluster, statement, *arguments):
    return [ask(dsn, statement, *arguments) for dsn in cluster.node_dsns]


def refusal(dsn, call, **arguments):
    with psycopg.connect(dsn) as db, pytest.raises(psycopg.Error) as raised:
        db.execute(f"select rdq.{call}", arguments)
    found = raised.value.diag
    return found.sqlstate, found.message_primary, found.message_hint or None


def test_the_front_has_every_function_of_a_producer_with_its_signature(front):
    signatures = """
      select proname, pg_get_function_arguments(oid), pg_get_function_result(oid) from pg_proc
      where pronamespace = 'rdq'::regnamespace and proname = any (%s)
        and prosrc not like '%%_refuse_front%%'
      order by 1, 2"""
    names = value(front.node_dsns[0], "select rdq._capability_names('producer')")
    only_on_nodes = ("my_access", "submit_row", "guard")
    names = [name for name in names if name not in only_on_nodes and not name.startswith("_")]
    assert ask(front.dsn, signatures, names) == ask(front.node_dsns[0], signatures, names)


@pytest.mark.parametrize(
    "setting",
    [
        "application_name = shop",
        "plan_cache_mode = force_generic_plan; set datestyle = 'SQL, DMY'; set timezone = -7;"
        " set bytea_output = escape; set citus.function_opens_transaction_block = off",
    ],
    ids=["usual", "hostile"],
)
def test_every_form_of_submit_stores_what_it_stores_on_the_node_itself(front, setting):
    queue, node = queue_on(front, front.workers[1]), front.node_dsns[1]
    for call in ACCEPTED:
        stored = []
        for dsn in (front.dsn, node):
            with psycopg.connect(dsn, autocommit=True) as db:
                db.execute(f"set {setting}")
                ids = [id_ for (id_,) in db.execute(f"select rdq.{call}", {"q": queue})]
            stored.append(ask(node, STORED, ids))
            assert len(stored[-1]) == len(ids)
        assert stored[0] == stored[1], call
    with psycopg.connect(front.dsn, options="-c standard_conforming_strings=off") as db:
        id_ = rdq.submit(db, queue, "h", b"\0\\'")
    assert value(node, "select payload from rdq.task where id = %s", id_) == b"\0\\'"
    assert tasks_by_node(front)[0] == 0


@pytest.mark.parametrize("by_lane", [False, True], ids=["by name", "by lane"])
def test_a_role_has_the_rights_and_gets_the_errors_of_the_node(front, by_lane):
    role, queue = open_shop(front), queue_on(front, front.workers[0])
    spread(front.dsn, queue, by_lane=by_lane)
    there, here = as_role(front.node_dsns[0], role), as_role(front.dsn, role)
    assert refusal(here, "submit(%(q)s, 'h', '')", q=queue)[0] == "42501"
    on_nodes(front, "select rdq.create_queue('forbidden')")
    on_nodes(front, "select rdq.grant_access(%s, 'producer', '{q*,absent}')", role)
    for call in REFUSED:
        assert refusal(here, call, q=queue) == refusal(there, call, q=queue), call
    assert tasks_by_node(front) == [0, 0]
    hand_over = "select * from rdq.hand_over(%s, 'h', '', task_id => %s, dedupe_key => 'k')"
    id_ = uuid4()
    answers = [ask(here, hand_over, queue, given) for given in (id_, id_, None)]
    assert answers == [[(id_, outcome)] for outcome in ("new", "known", "joined")]
    with psycopg.connect(front.dsn) as db:
        db.execute(f"set role {role}")
        with pytest.raises(psycopg.Error, match=f'role "{role}" is not permitted'):
            db.execute("select rdq.submit('forbidden', 'h', '')")


def test_the_statements_of_the_sdks_and_of_the_command_line_submit(front):
    queue = queue_on(front, front.workers[0])
    go = re.findall(r"SQL = `(.*?)`", (ROOT / "sdks/go/client.go").read_text(), re.DOTALL)
    delayed = json.dumps({"delay": 5, "lane": "a"})
    with psycopg.connect(front.dsn, cursor_factory=psycopg.RawCursor) as db:
        one = db.execute(go[0], [queue, "h", b"", None, delayed, None]).fetchall()
        many = db.execute(go[1], [queue, ["h", "h"], [b"", b""], None, [delayed, "{}"]]).fetchall()
    assert [outcome for _, outcome in one + many] == ["new"] * 3
    assert rdq_runner("submit", queue, "h", "{}", RDQ_DSN=front.dsn).returncode == 0
    assert tasks_by_node(front) == [4, 0]


def test_a_rollback_takes_the_task_back_also_to_a_savepoint(front):
    queue = queue_on(front, front.workers[0])
    with psycopg.connect(front.dsn) as db:
        rdq.submit(db, queue, "h", "lost")
        db.rollback()
        rdq.submit(db, queue, "h", "kept")
        db.execute("savepoint here")
        rdq.submit(db, queue, "h", "lost")
        with pytest.raises(psycopg.Error):
            rdq.submit(db, queue, "No Name", "")
        db.execute("rollback to here")
    assert on_nodes(front, "select payload from rdq.task") == [[(b"kept",)], []]


def test_a_withdrawal_commits_in_two_phases_on_the_node_of_its_queue(front):
    queue, key = queue_on(front, front.workers[1]), "it's \\ é"
    with psycopg.connect(front.dsn) as db:
        rdq.submit(db, queue, "h", "old", dedupe_key=key)
        db.commit()
        assert rdq.withdraw(db, queue, key) == rdq.Withdrawal(1, 0)
        db.rollback()
        said = []
        db.add_notice_handler(lambda notice: said.append(notice.message_primary))
        db.execute("set citus.log_remote_commands = on")
        assert rdq.withdraw(db, queue, key) == rdq.Withdrawal(1, 0)
        db.commit()
    assert any("PREPARE TRANSACTION" in line for line in said)
    assert tasks_by_node(front) == [0, 0]


def test_a_withdrawal_finds_the_tasks_of_a_spread_queue_on_every_node(front):
    queue = queue_on(front, front.workers[0])
    spread(front.dsn, queue, by_lane=True)
    with psycopg.connect(front.dsn) as db:
        for lane in range(20):
            rdq.submit(db, queue, "h", "old", dedupe_key="k", lane=lane)
        db.commit()
        assert tasks_by_node(front) == [1, 1]
        ask(front.node_dsns[1], "select rdq.claim(array[%s], 'worker')", queue)
        assert rdq.withdraw(db, queue, "k") == rdq.Withdrawal(1, 1)
        rdq.submit(db, queue, "h", "new", dedupe_key="k", lane=0)
    stored = on_nodes(front, "select payload from rdq.task")
    assert sorted(stored[0] + stored[1]) == [(b"new",), (b"old",)]


def test_a_submit_from_any_kind_of_statement_commits_in_two_phases_on_its_node(front):
    open_shop(front)
    queue = queue_on(front, front.workers[1])
    ask(
        front.dsn,
        "insert into orders select unnest(%s::int[])",
        orders_on(front, front.workers[0])[:1],
    )
    ask(
        front.dsn,
        f"""
        create table late (id integer);
        create function on_late() returns trigger language plpgsql as $$
        declare id uuid := rdq.submit('{queue}', 'h', ''); begin return null; end $$;
        create constraint trigger late after insert on late initially deferred
        for each row execute function on_late();
        create view submitting as select rdq.submit('{queue}', 'h', '')""",
    )
    statements = [
        f"select rdq.submit('{queue}', 'h', random()::text)",
        f"do $$ begin perform rdq.submit('{queue}', 'h', ''); end $$",
        f"insert into notes select length(rdq.submit('{queue}', 'h', '')::text)",
        f"with o as materialized (select id from orders)"
        f" select rdq.submit('{queue}', 'h', id::text) from o",
        "insert into late values (1)",
        "table submitting",
    ]
    with psycopg.connect(front.dsn, autocommit=True) as db:
        said = []
        db.add_notice_handler(lambda notice: said.append(notice.message_primary))
        db.execute("set citus.log_remote_commands = on")
        for number, statement in enumerate(statements, 1):
            said.clear()
            db.execute(statement)
            assert any("PREPARE TRANSACTION" in line for line in said), statement
            assert tasks_by_node(front) == [0, number]


def test_a_call_that_citus_does_not_delegate_is_an_error_and_stores_nothing(front):
    open_shop(front)
    queue = queue_on(front, front.workers[1])
    order = orders_on(front, front.workers[0])[0]
    ask(front.dsn, "insert into orders values (%s)", order)
    for where in ("", f"where id = {order}"):
        pushed = refusal(front.dsn, f"submit('{queue}', 'h', id::text) from orders {where}")
        assert pushed[0] == "RD004"
        loop = pushed[2].partition("as in: ")[2].replace("...", "{}")
        ask(front.dsn, loop.format(f"id from orders {where}", f"'{queue}', 'h', r.id::text"))
    assert tasks_by_node(front) == [0, 2]
    ask(front.dsn, "update pg_dist_node set metadatasynced = false where groupid <> 0")
    assert refusal(front.dsn, f"submit('{queue}', 'h', '')")[0] == "RD010"
    assert tasks_by_node(front) == [0, 2]


def test_a_spread_queue_keeps_each_lane_on_one_node_and_a_batch_in_its_order(front):
    queue = queue_on(front, front.workers[0], '{"lane_order": "strict", "lane_by": "handler"}')
    done = rdq_runner("cluster", "spread", queue, RDQ_DSN=front.dsn)
    assert done.stdout == f"{queue} is now placed by lane\n"
    tasks = [{"handler": "h", "payload": str(n), "lane": f"l{n % 8}"} for n in range(24)]
    with psycopg.connect(front.dsn) as db:
        ids = rdq.submit_many(db, queue, tasks)
        plain = [{"handler": f"l{n % 8}", "payload": str(n)} for n in range(24, 40)]
        ids += rdq.submit_many(db, queue, plain)
        ids += [rdq.submit(db, queue, "h", str(n), lane=f"l{n % 8}") for n in range(40, 48)]
    found = {}
    rows = on_nodes(front, "select id, lane, payload from rdq.task order by lane, seq")
    for worker, its_rows in zip(front.workers, rows, strict=True):
        assert its_rows
        for id_, lane, payload in its_rows:
            assert ids[int(payload)] == id_
            assert value(front.dsn, "select rdq.node_of(%s, %s)", queue, lane) == name_of(worker)
            found.setdefault(lane, []).append(int(payload))
    assert found == {f"l{n}": list(range(n, 48, 8)) for n in range(8)}
    with pytest.raises(ClusterError, match="would overtake them"):
        spread(front.dsn, queue, by_lane=False)
    with pytest.raises(ClusterError, match='has no queue "absent"'):
        spread(front.dsn, "absent", by_lane=True)
    assert ask(front.dsn, "table rdq.spread") == [(queue,)]


def test_a_failure_that_is_sent_once_reaches_every_node_of_a_spread_batch(front):
    queue = queue_on(front, front.workers[0])
    spread(front.dsn, queue, by_lane=True)
    errors = [{"type": "A"}, {"type": 'B "}'}, *[1, 2] * 11]
    options = [json.dumps({"lane": f"l{n}", "error": error}) for n, error in enumerate(errors)]
    payload = '{"b":  1.0, "a": 2}'
    items = [f'{{"handler": "h", "payload": {payload}, {option[1:-1]} }}' for option in options]
    as_text = "submit_many(%(q)s, %(tasks)s::text)"
    ask(front.dsn, "select rdq.submit_many(%s, %s::text)", queue, f"[{' , '.join(items)} ]")
    ask(
        front.dsn,
        "select rdq.submit_many(%s, %s::text[], %s::text[], null, %s::jsonb[])",
        *(queue, ["h"] * 24, [payload] * 24, options),
    )
    failures = "select lane, payload, error_type from rdq.task join rdq.attempt on task_id = id"
    rows = on_nodes(front, failures)
    assert all(rows)
    expected = [(f"l{n}", payload.encode(), errors[n % 2]["type"]) for n in range(24)]
    assert sorted(row for its_rows in rows for row in its_rows) == sorted(2 * expected)
    wrong = f"[{','.join(items[1:])}]"
    assert "tasks[2]: error is not" in refusal(front.dsn, as_text, q=queue, tasks=wrong)[1]


@pytest.mark.parametrize("by_lane", [False, True])
def test_every_named_stack_comes_back_from_its_node_exactly_and_with_the_same_fingerprint(
    front, by_lane
):
    def recorded(enter, batch):
        queue = uuid4().hex
        on_nodes(front, "select rdq.create_queue(%s)", queue)
        spread(front.dsn, queue, by_lane=by_lane)
        with psycopg.connect(front.dsn) as db:
            enter(db, queue, batch)
        rows = on_nodes(front, RECORDED, queue)
        assert all(rows) is by_lane
        return sorted(rows[0] + rows[1])

    given = awkward("front", 30)
    short = [*stacks_once(given)]
    given.append(given[-1])
    short.append(len(short))
    whole = recorded(hand_over, given)
    assert len(whole) == len(given)
    assert recorded(hand_over, short) == whole
    assert recorded(submit_text, short) == whole
    with pytest.raises(psycopg.Error, match=r"tasks\[1\]: error cannot name that stack"):
        recorded(hand_over, [given[0], [2, {}]])


def test_tasks_of_an_unchanged_producer_die_and_are_redriven_slowly_on_both_nodes(front, tmp_path):
    settings = '{"max_attempts": 2, "backoff_base": "10 ms"}'
    queues = [queue_on(front, worker, settings) for worker in front.workers]
    release = Release.unpack(SECOND, tmp_path / "release")
    for queue in queues:
        command = [sys.executable, "-c", PRODUCER, front.dsn, queue]
        subprocess.run(command, env={**os.environ, **release.environment}, check=True)
        with psycopg.connect(front.dsn) as db:
            for _ in range(4):
                rdq.submit(db, queue, "raise", {"error": "refused"})
    statuses = "select status, count(*) from rdq.tasks group by 1"
    for dsn, queue in zip(front.node_dsns, queues, strict=True):
        with RunnerProcess(dsn, tmp_path, queue=queue):
            wait_until(lambda dsn=dsn: ask(dsn, statuses) == [("DEAD", 5)])
            assert value(dsn, "select count(*) from rdq.attempt") == 10
            start = """select run_id from rdq.start_run('redrive', %s, '{"to_handler": "ok"}')"""
            run = value(dsn, start, f'{{"queue": "{queue}"}}')
            assert value(dsn, "select options -> 'slow_start' from rdq.run_status(%s)", run)
            wait_until(lambda dsn=dsn: ask(dsn, statuses) == [("SUCCEEDED", 5)])


def test_one_node_down_stops_only_its_own_queues(front):
    queues = [queue_on(front, worker) for worker in front.workers]
    for down, up in ((0, 1), (1, 0)):
        front.workers[down].kill()
        with psycopg.connect(front.dsn, autocommit=True) as db:
            with pytest.raises(psycopg.OperationalError, match=name_of(front.workers[down])):
                rdq.submit(db, queues[down], "h", "")
            id_ = rdq.submit(db, queues[up], "h", "")
        work = "select task_id, rdq.complete(task_id, claim_token) from rdq.claim(null, 'w', 1)"
        assert ask(front.node_dsns[up], work) == [(id_, True)]
        front.workers[down].start()


def test_work_on_a_node_needs_no_coordinator(front):
    queue = queue_on(front, front.workers[0])
    id_ = value(front.dsn, "select rdq.submit(%s, 'h', '')", queue)
    front.coordinator.kill()
    work = "select task_id, rdq.complete(task_id, claim_token) from rdq.claim(null, 'w', 1)"
    assert ask(front.node_dsns[0], work) == [(id_, True)]


def test_install_is_repeatable_beside_a_submit_and_adds_a_node(before_citus):
    cluster = before_citus
    cluster.join(workers=1)
    first, second = cluster.workers
    install(cluster.dsn)
    ask(cluster.node_dsns[0], "select rdq.create_queue('q')")
    ask(cluster.dsn, "select citus_add_node('127.0.0.1', %s)", second.port)
    with psycopg.connect(cluster.dsn) as db:
        db.execute("set citus.enable_ddl_propagation = off")
        db.execute("create function rdq.mine() returns int return 1")
        db.execute("revoke all on function rdq.mine from public")
    with psycopg.connect(cluster.dsn) as db:
        rdq.submit(db, "q", "h", "")
        done = rdq_runner("cluster", "install", RDQ_DSN=cluster.dsn)
        assert done.returncode == 0, done.stderr
        is_open = "select has_function_privilege('public', 'rdq.mine()', 'execute')"
        assert db.execute(is_open).fetchone() == (False,)
    assert f"{name_of(first)}: steps applied: none" in done.stdout
    assert re.search(f"{name_of(second)}: steps applied: [1-9]", done.stdout)
    ask(cluster.node_dsns[1], "select rdq.create_queue('q')")
    ask(
        cluster.dsn,
        "select citus_move_shard_placement(get_shard_id_for_distribution_column("
        "'rdq_citus.route', 'q'::text), '127.0.0.1', %s, '127.0.0.1', %s, 'block_writes')",
        first.port,
        second.port,
    )
    ask(cluster.dsn, "select rdq.submit('q', 'h', '')")
    assert tasks_by_node(cluster) == [1, 1]


def test_the_front_has_the_revision_of_its_files_and_a_newer_one_is_left_alone(front):
    def pretend(dsn, revision):
        body = f"returns text language sql immutable return '0.2.{revision}'"
        ask(
            dsn,
            "set citus.enable_ddl_propagation = off;"
            f"create or replace function rdq.version() {body}",
        )

    def installed():
        install(front.dsn)
        return value(front.dsn, "select rdq.revision()")

    first, second = (node.dsn for node in listed(front.dsn))
    pretend(front.dsn, 1), pretend(first, REVISION + 10)
    assert installed() == REVISION
    pretend(second, REVISION + 10)
    assert installed() == REVISION
    pretend(front.dsn, 1)
    with pytest.raises(ClusterError, match="the nodes are newer"):
        installed()
    pretend(front.dsn, REVISION + 10), pretend(first, 1)
    assert installed() == REVISION + 10


def test_an_owner_who_is_no_superuser_installs_the_cluster(citus):
    role = open_shop(citus)
    grant = f"grant create on database {citus.name} to {role}"
    for dsn in (citus.dsn, *citus.node_dsns):
        ask(dsn, f"set citus.enable_ddl_propagation = off; {grant}")
    install(as_role(citus.dsn, role))
    queue = queue_on(citus, citus.workers[0])
    ask(as_role(citus.dsn, role), "select rdq.submit(%s, 'h', '')", queue)
    assert tasks_by_node(citus) == [1, 0]


def test_whatever_else_is_aimed_at_the_front_says_what_to_do(front, tmp_path):
    for words in (["queue", "list"], ["dlq", "list"], ["doctor"]):
        done = rdq_runner(*words, RDQ_DSN=front.dsn)
        assert done.returncode != 0
        assert "--all-nodes" in done.stdout + done.stderr
    assert "cluster install" in rdq_runner("migrate", RDQ_DSN=front.dsn).stderr
    with RunnerProcess(front.dsn, tmp_path) as runner:
        assert runner.ended() != 0
        assert "--all-nodes" in runner.output
    for call in (
        "exchange('{}', '{}', null, null, 'w')",
        "claim(null, 'w', 1)",
        "create_queue('q')",
    ):
        assert "Connect to a node" in refusal(front.dsn, call)[2]
    ask(front.dsn, install_statement())
    assert value(front.dsn, "select to_regclass('rdq.task')") is None


def test_every_function_that_the_front_cannot_answer_says_so(front):
    calls = """
      select format('%I(%s)', proname, (
        select string_agg('null::' || t::regtype, ', ') from unnest(proargtypes) t
      ))
      from pg_proc
      where pronamespace = 'rdq'::regnamespace and prosrc like '%rdq._refuse_front()%'
        and prokind = 'f'"""
    found = {call: refusal(front.dsn, call)[0] for (call,) in ask(front.dsn, calls)}
    with pytest.raises(psycopg.Error, match="this is the front of a cluster"):
        ask(front.dsn, "call rdq.work(null, 'jobs')")
    assert len(found) > 90
    assert [call for call, code in found.items() if code != "RD004"] == []


def test_install_refuses_where_a_front_cannot_work_and_changes_no_node(citus):
    with pytest.raises(ClusterError, match="this is a worker"):
        install(citus.node_dsns[0])
    takes_shards = "select citus_set_node_property('127.0.0.1', %s, 'shouldhaveshards', %s)"
    ask(citus.dsn, takes_shards, citus.coordinator.port, True)
    with pytest.raises(ClusterError, match="the coordinator takes shards"):
        install(citus.dsn)
    ask(citus.dsn, takes_shards, citus.coordinator.port, False)
    migrate(citus.dsn)
    with pytest.raises(ClusterError, match="the coordinator has a whole rdq"):
        install(citus.dsn)
    assert on_nodes(citus, "select to_regnamespace('rdq')") == [[(None,)], [(None,)]]


def test_objects_of_the_application_that_use_the_front_do_not_harm_the_nodes(front):
    role, queue = open_shop(front), queue_on(front, front.workers[0])
    functions = "select pg_get_functiondef(oid) from pg_proc where proname ~ 'submit|hand_|draw'"
    before = on_nodes(front, f"{functions} order by 1")
    ask(
        front.dsn,
        f"""
        alter table orders add column key uuid default rdq.uuid_v7();
        create view one as select rdq.submit_many('{queue}', '[]'::jsonb);
        create view three as select * from rdq.withdraw('{queue}', 'k');
        create view two as select * from rdq.hand_over_many('{queue}', '{{}}', '{{}}')""",
    )
    assert on_nodes(front, f"{functions} order by 1") == before
    on_nodes(front, "select rdq.grant_access(%s, 'producer')", role)
    on_nodes(front, "select rdq.revoke_access(%s, 'producer')", role)
    for dsn in front.node_dsns:
        migrate(dsn, reload=True)
    install(front.dsn)
    ask(front.dsn, "select rdq.submit(%s, 'h', '')", queue)
    ask(front.dsn, "drop view one, two, three; drop table orders")
    uninstall(front.dsn)
    assert tasks_by_node(front) == [1, 0]
