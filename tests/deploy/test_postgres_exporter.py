"""Without Python, postgres_exporter and its queries feed the rules of alerts.yml."""

import re
import shlex
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import pytest
import yaml
from psycopg.conninfo import make_conninfo

from tests.deploy.conftest import Export, Role
from tests.support.commands import ROOT
from tests.support.documents import blocks
from tests.support.queues import Queue
from tests.support.waiting import wait_until
from tests.support.watching import Scrape, Site

PAGE: Final = "docs/sdks/operate.md"
FOLDER: Final = ROOT / "docs/operate"


@contextmanager
def exporting(dsn: str) -> Iterator[Site]:
    """Start the exporter as the page does."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    [line] = blocks(PAGE, "sh", "Alerts")
    _, *command = shlex.split(line.replace("\\\n", "").replace("$RDQ", str(ROOT)))
    env = {"PATH": "/usr/bin", "DATA_SOURCE_NAME": make_conninfo(dsn, sslmode="disable")}
    with subprocess.Popen([*command, f"--web.listen-address=127.0.0.1:{port}"], env=env) as process:

        def listens() -> bool:
            with suppress(OSError), socket.create_connection(("127.0.0.1", port)):
                return True
            return False

        try:
            wait_until(listens)
            yield Site(port)
        finally:
            process.kill()


def fire(before: Scrape, after: Scrape, alerts: set[str], folder: Path) -> None:
    """Check which alerts fire if one scrape follows the other, and stays for eleven minutes."""
    series = [
        {
            "series": name + "{" + ",".join(f'{key}="{text}"' for key, text in labels) + "}",
            "values": f"{before.get((name, labels), '_')} {value}+0x11",
        }
        for (name, labels), value in after.items()
        if name.startswith("rdq_")
    ]
    expect_alerts(series, "12m", alerts, folder)


def expect_alerts(series: list[dict[str, str]], at: str, alerts: set[str], folder: Path) -> None:
    firing = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": at,
        "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in alerts],
    }
    tests = [{"interval": "1m", "input_series": series, "promql_expr_test": [firing]}]
    file = folder / "test.yml"
    file.write_text(yaml.safe_dump({"rule_files": [str(FOLDER / "alerts.yml")], "tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_gauges_are_those_of_rdq_and_fire_its_alerts(
    queue: Queue, role: Role, export: Export, tmp_path: Path
) -> None:
    dsn = role("viewer")
    with exporting(dsn) as site:
        quiet = site.scrape()
        queue.db.execute("select rdq.cancel(%s, 'not needed')", [queue.submit("ok")])
        fire(quiet, site.scrape(), set(), tmp_path)
        queue.db.execute("""
            select rdq.submit('q', 'h', 'x', lane => 'acme');
            select rdq.fail(task_id, claim_token, 'http.429', retry_after => '1 hour')
            from rdq.claim('{q}', 'w');
            select rdq.submit('q', 'h', 'x', error => '{"class": "PERMANENT"}');
            select rdq.submit('q', 'h', 'x'), rdq.pause_lane('q', 'hooli');
            update rdq.due set due_at = due_at - interval '3 minutes' where lane_id is null""")
        queue.db.execute("delete from rdq.queue_count")  # on a busy machine, the first was stored
        troubled = site.scrape()
    alerts = {"RdqQueueWithoutRunner", "RdqBreakerOpen", "RdqDeadLettersGrow"}
    fire(quiet, troubled, alerts, tmp_path)

    own = export(dsn).site.wait_for(1, "rdq_database_scrape_success")
    names = {name for name in troubled.names if name.startswith("rdq_")}
    for name in names:
        assert name in own.names
        assert name.endswith("_seconds") or troubled.values_of(name) == own.values_of(name), name

    [group] = yaml.safe_load((FOLDER / "alerts.yml").read_text())["groups"]
    for rule in group["rules"]:
        used = set(re.findall(r"rdq_(?:queue|lanes)_\w+", rule["expr"])) - {"rdq_queue_sent_back"}
        assert used <= names or re.match("Rdq(Source|Sent)", rule["alert"]), rule["alert"]


@pytest.mark.parametrize(("age", "alerts"), [(65, set()), (180, {"RdqQueueWithoutRunner"})])
def test_a_worker_that_comes_once_a_minute_is_not_missed_until_a_task_has_waited_longer(
    queue: Queue, role: Role, tmp_path: Path, age: int, alerts: set[str]
) -> None:
    queue.submit("ok")
    with exporting(role("viewer")) as site:
        between_calls = site.scrape()
    between_calls["rdq_queue_oldest_due_age_seconds", (("queue", "q"),)] = age
    fire(between_calls, between_calls, alerts, tmp_path)


@pytest.mark.parametrize(
    ("succeeded", "failed", "alerts"), [(0, 0, set()), (2, 1, set()), (1, 2, {"RdqAttemptsFail"})]
)
def test_snoozes_neither_fire_nor_silence_the_alert_for_failures(
    tmp_path: Path, succeeded: int, failed: int, alerts: set[str]
) -> None:
    per_minute = {"SUCCEEDED": succeeded, "FAILED": failed, "RELEASED": 1000}
    series = [
        {"series": f'rdq_attempts_total{{outcome="{outcome}"}}', "values": f"0+{count}x20"}
        for outcome, count in per_minute.items()
    ]
    series.append({"series": "rdq_database_scrape_success", "values": "1+0x20"})
    expect_alerts(series, "20m", alerts, tmp_path)


def test_a_role_that_is_no_viewer_fires_the_alert_for_missing_metrics(
    queue: Queue, role: Role, tmp_path: Path
) -> None:
    with exporting(role()) as site:
        fire(Scrape(), site.scrape(), {"RdqNoMetrics"}, tmp_path)
