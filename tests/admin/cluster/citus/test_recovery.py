"""Recovery on Citus itself, where each node probes the lanes that it owns."""

from contextlib import ExitStack

from psycopg.types.json import Jsonb

from rdq_runner.database import conninfo
from tests.admin.cluster.citus.shop import ask, tasks_by_node, value
from tests.support.dead_letters import BAD_GATEWAY, Dead
from tests.support.waiting import wait_until


def test_the_letters_of_a_spread_queue_are_probed_and_delivered_on_every_node(front):
    with ExitStack() as stack:
        nodes = [Dead(stack.enter_context(conninfo.connect(dsn))) for dsn in front.node_dsns]
        settings = Jsonb({"recover": {"every": "1 hour"}, "max_attempts": 1})
        for dsn in front.node_dsns:
            ask(dsn, "select rdq.alter_queue('payments', %s)", settings)
        ask(front.dsn, "insert into rdq.spread values ('payments')")
        for n in range(36):
            ask(front.dsn, "select rdq.submit('payments', 'charge', 'x', lane => %s)", str(n % 6))
        owned = tasks_by_node(front)
        assert sum(owned) == 36
        assert all(owned)
        for node in nodes:
            while node.work(succeed=False, failure=BAD_GATEWAY):
                pass
            node.tick()
        assert [node.count() for node in nodes] == owned

        def delivered():
            for node in nodes:
                node.end_rests()
                node.work(succeed=True)
            succeeded = "select count(*) from rdq.attempt where outcome = 'SUCCEEDED'"
            return [value(dsn, succeeded) for dsn in front.node_dsns] == owned

        wait_until(delivered)
        assert [node.count() for node in nodes] == [0, 0]
