"""What operators have set holds wherever Citus puts a queue."""

import json

import pytest

from rdq_admin.cluster.drain import DrainError, drain
from rdq_admin.cluster.install import install, spread
from rdq_admin.cluster.nodes import listed
from tests.admin.cluster.citus.shop import ask, move_key, name_of, open_shop, queue_on, value
from tests.support.commands import rdq_runner

STATE = "select * from rdq._operator_state() order by 1, 2, 3, 4"
STARTED = "select queue from rdq.claim(null, 'w', 100)"


def test_a_new_node_gets_all_that_is_set_and_runs_only_what_was_not_paused(before_citus):
    cluster = before_citus
    cluster.join(workers=1)
    (old, new), (there, here) = cluster.workers, cluster.node_dsns
    install(cluster.dsn)
    role = open_shop(cluster)
    ask(
        there,
        f"""
        select rdq.create_queue(q) from unnest(array['paused', 'laned', 'free']) q;
        select rdq.pause_queue('paused', 'the bank is down'), rdq.pause_lane('laned', 'a'),
          rdq.set_lane('free', 'a', '{{"max_running": 1}}'), rdq.grant_access('{role}', 'worker'),
          rdq.set_endpoint('free', 'hook', 'https://example.com/', headers => '{{"x-k": "v"}}')""",
    )
    ask(cluster.dsn, "select citus_add_node('127.0.0.1', %s)", new.port)
    said = []
    install(cluster.dsn, report=said.append)
    assert [line.split(": ")[0] for line in said if "has got" in line] == [name_of(new)]
    assert ask(here, STATE) == ask(there, STATE)
    for queue in ("paused", "laned", "free"):
        if value(cluster.dsn, "select rdq.node_of(%s)", queue) == name_of(old):
            move_key(cluster, queue, old, new)
        ask(
            cluster.dsn,
            "select rdq.submit(%s, 'h', '', lane => 'a') from unnest('{1,2}'::int[])",
            queue,
        )
    assert ask(here, STARTED) == [("free",)]
    ask(here, "select rdq.resume_queue('paused')")
    install(cluster.dsn)
    assert ask(here, STARTED) == [("paused",)] * 2


def test_the_doctor_finds_a_pause_that_a_rebalance_has_left_and_a_drain_takes_it_along(front):
    def found():
        done = rdq_runner("doctor", "--all-nodes", "--json", RDQ_DSN=front.dsn)
        return [f["node"] for f in json.loads(done.stdout) if "is paused on" in f["finding"]]

    old, new = front.workers
    queue = queue_on(front, old)
    ask(front.node_dsns[0], "select rdq.pause_queue(%s), rdq.pause_lane(%s, 'a')", queue, queue)
    move_key(front, queue, old, new)
    assert found() == [name_of(new)] * 2
    source, other = sorted(listed(front.dsn), key=lambda node: node.name != name_of(old))
    assert not drain(source, [other], front.dsn, keep_shards=True)
    assert found() == []
    assert ask(front.node_dsns[1], "select queue from rdq.queue where paused_at is not null")


def test_pauses_go_along_when_a_queue_is_spread_and_when_that_ends(front):
    home, other = front.node_dsns
    queue = queue_on(front, front.workers[0])
    ask(home, "select rdq.pause_queue(%s), rdq.pause_lane(%s, 'a')", queue, queue)
    spread(front.dsn, queue, by_lane=True)
    assert [kind for kind, *_ in ask(other, STATE)] == ["lane", "pause", "queue"]
    ask(other, "select rdq.pause_lane(%s, 'b')", queue)
    spread(front.dsn, queue, by_lane=False)
    assert ask(home, STATE) == ask(other, STATE)


def test_a_drain_to_a_node_without_the_reference_tables_is_refused_before_it_pauses(before_citus):
    cluster = before_citus
    cluster.join(workers=1)
    install(cluster.dsn)
    ask(cluster.dsn, "create table kinds (id integer); select create_reference_table('kinds')")
    ask(cluster.node_dsns[0], "select rdq.create_queue('q'), rdq.submit('q', 'h', '')")
    ask(cluster.dsn, "select citus_add_node('127.0.0.1', %s)", cluster.workers[1].port)
    install(cluster.dsn)
    old = name_of(cluster.workers[0])
    source, other = sorted(listed(cluster.dsn), key=lambda node: node.name != old)
    with pytest.raises(DrainError, match="lacks the reference tables") as refused:
        drain(source, [other], cluster.dsn)
    assert not ask(source.dsn, "select 1 from rdq.queue where paused_at is not null")
    ask(cluster.dsn, str(refused.value).partition("run: ")[2])
    assert drain(source, [other], cluster.dsn) == {other.name: 1}
