"""What the manual shows for Citus is typed."""

from tests.docs.test_benchmarks import LINES, run_small
from tests.docs.test_shell import Shell
from tests.support.documents import blocks


def test_a_cluster_is_installed_and_a_queue_is_spread(citus, tmp_path):
    install, spread = blocks("docs/operate/citus.md", "sh")
    shell = Shell(citus.dsn, tmp_path)
    shell.type(install.replace("postgresql://coordinator/shop", "service=rdq"))
    (tmp_path / "rdq.toml").write_text("[queues.webhooks]\n")
    shell.type("rdq-runner apply --all-nodes --config rdq.toml")
    assert shell.type(spread) == "webhooks is now placed by lane\n"


def test_its_benchmark_runs(citus_servers, tmp_path):
    [line] = (line for line in LINES if "citus" in line)
    assert run_small(line, tmp_path) == {"citus"}
