"""``cluster drain``, the doctor and ``run --all-nodes`` on Citus itself."""

import json

from tests.admin.cluster.citus.shop import ask, name_of, queue_on, tasks_by_node, value
from tests.admin.cluster.load import STRICT, Load, drain_with_kills
from tests.support.commands import rdq_runner


def by_name(front):
    """The workers in the order in which they are listed."""
    return sorted(front.workers, key=lambda worker: worker.port)


def test_a_drain_that_is_killed_at_every_step_loses_doubles_and_reorders_nothing(front):
    old = by_name(front)[0]
    strict = queue_on(front, old, STRICT)
    for dsn in front.node_dsns:
        ask(dsn, "select rdq.create_queue('hot', %s), rdq.create_queue('loose', %s)", STRICT, "{}")
    ask(front.dsn, "insert into rdq.spread values ('hot'), ('loose')")
    with Load(front.dsn, front.node_dsns, [strict, "hot"], "loose") as load:
        assert drain_with_kills(front.dsn, []) > 15
        load.assert_each_ran_once_and_in_order()
    assert tasks_by_node(front)[front.workers.index(old)] == 0


def test_the_doctor_finds_what_a_rebalance_has_left_and_a_drain_repairs_it(front):
    def command(*words):
        return rdq_runner(*words, RDQ_DSN=front.dsn)

    def misplaced():
        found = json.loads(command("doctor", "--all-nodes", "--json").stdout)
        return [(f["node"], f["finding"].split(",")[0]) for f in found if "--keep" in f["advice"]]

    old, new = front.workers
    queue = queue_on(front, old, STRICT)
    submit = "select rdq.submit(%s, 'ok', '{}'::json, lane => 'a')"
    first = value(front.dsn, submit, queue)
    ask(
        front.dsn,
        "select citus_move_shard_placement(get_shard_id_for_distribution_column("
        "'rdq_citus.route', %s::text), '127.0.0.1', %s, '127.0.0.1', %s, 'block_writes')",
        *(queue, old.port, new.port),
    )
    second = value(front.dsn, submit, queue)
    value(front.dsn, submit, queue_on(front, old))
    assert misplaced() == [(name_of(old), f"1 live or dead task belongs on {name_of(new)}")]
    done = command("cluster", "drain", name_of(old), "--keep-shards", "--yes")
    assert done.stdout == f"1 task moved to {name_of(new)}\n", done.stderr
    assert (misplaced(), tasks_by_node(front)) == ([], [1, 2])
    run = ("run", "--all-nodes", "--until-idle", "--handlers", "tests.support.behaviours")
    assert command(*run, "--queue", queue).returncode == 0
    ran = ask(front.node_dsns[1], "select task_id from rdq.attempt order by started_at")
    assert ran == [(first,), (second,)]
