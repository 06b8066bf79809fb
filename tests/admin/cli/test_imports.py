"""The command line starts fast, because it imports only what a command needs."""

import subprocess
import sys
from typing import Final

HEAVY: Final = {"aiohttp", "prometheus_client", "rdq_runner.runner", "rich.console", "yarl", "yoyo"}
OTHERS: Final = {
    "rdq_admin.cli.operate.queues",
    "rdq_admin.cli.doctor.command",
    "rdq_admin.cli.operate.top",
}
CODE: Final = """
import sys
from rdq_admin.cli import main
main(["dlq", "list", "--help"], standalone_mode=False)
print(*sys.modules)
"""


def test_a_command_starts_without_the_libraries_and_commands_that_it_does_not_need() -> None:
    command = [sys.executable, "-c", CODE]
    env = {"RDQ_TEST_DSN": "dbname=tests"}  # which no command has as an option
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=True)
    assert (HEAVY | OTHERS).isdisjoint(done.stdout.split())


def test_a_runner_without_an_endpoint_does_not_import_aiohttp(database: str) -> None:
    code = (
        "import sys; from rdq_runner import Handlers, Runner;"
        "Runner(dsn=sys.argv[1], queues=None, handlers=Handlers()).run(until_idle=True);"
        "print(*sys.modules)"
    )
    imported = subprocess.check_output([sys.executable, "-c", code, database], text=True).split()
    assert "rdq_runner.runner" in imported
    assert "aiohttp" not in imported
