"""What the manual shows for Citus is typed."""

import json

from tests.docs.test_benchmarks import LINES, run_small
from tests.docs.test_shell import Shell
from tests.support.documents import blocks, paste, statements


def test_a_cluster_is_installed_and_a_queue_is_spread(citus, tmp_path):
    install, start, spread = blocks("docs/operate/citus.md", "sh")
    shell = Shell(citus.dsn, tmp_path)
    shell.type(install.replace("postgresql://coordinator/shop", "service=rdq"))
    (tmp_path / "rdq.toml").write_text("[queues.webhooks]\n")
    shell.type(f"{start.strip()} --until-idle")
    assert shell.type(spread) == "webhooks is now placed by lane\n"
    paste(
        citus.dsn,
        "create table orders (id integer, tenant integer);"
        " select create_distributed_table('orders', 'tenant');"
        " insert into orders values (1, 7), (2, 7), (3, 8);",
    )
    paste(citus.dsn, statements("docs/operate/citus.md"))
    queues = shell.type("rdq-runner queue list --all-nodes --json")
    assert sum(queue["due"] for queue in json.loads(queues)) == 2


def test_its_benchmark_runs(citus_servers, tmp_path):
    [line] = (line for line in LINES if "citus" in line)
    assert run_small(line, tmp_path) == {"citus"}
