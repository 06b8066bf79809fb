"""The recipes go as their pages tell. That for Kafka is in tests/brokers/test_guide.py."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from uuid import uuid4

import httpx
import pytest
from confluent_kafka import Producer
from fastapi.testclient import TestClient

from rdq_runner import Runner
from tests.conftest import Connection
from tests.docs.test_shell import Shell
from tests.docs.test_tutorial import Reader
from tests.support.documents import blocks, fenced, paste
from tests.support.waiting import wait_until
from tools.postgres import free_ports

PAYMENTS = "docs/recipes/payments.md"


def test_five_partners_get_every_webhook_after_a_bad_day(
    database: str, db: Connection, tmp_path: Path
) -> None:
    reader, [port] = Reader(tmp_path, database), free_ports(1)
    by_lane = "select lane, status, count(*) from rdq.tasks group by 1, 2"
    told = {("acme", "SUCCEEDED", 30), ("umbrella", "DEAD", 30)}
    with ExitStack() as stack:
        stack.callback(reader.stop, "partners.py")
        stack.callback(reader.stop, "run")
        for language, text in fenced("docs/recipes/webhooks.md"):
            if "--by lane" in text:
                wait_until(lambda: told <= {*db.execute(by_lane)})
            reader.read(language, text.replace("8099", str(port)))
    delivered = "select count(*) from rdq.tasks where status = 'SUCCEEDED' group by lane"
    assert db.execute(delivered).fetchall() == [(30,)] * 5


def test_a_dead_letter_that_does_not_reach_kafka_raises() -> None:
    names: dict[str, Any] = {}
    exec(blocks("docs/recipes/kafka.md", "python")[0], names)
    record = SimpleNamespace(
        headers=list, topic=str, partition=int, offset=int, value=bytes, key=bytes
    )
    without_brokers = Producer({"message.timeout.ms": 100})
    with pytest.raises(RuntimeError, match="_MSG_TIMED_OUT"):
        names["dead_letter"](without_brokers, record, KeyError("price"))


@pytest.fixture
def shop(database: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, Any]]:
    """The names of the recipe for payments, after one order was posted twice."""
    monkeypatch.setenv("RDQ_DSN", database)
    monkeypatch.setenv("BANK_URL", "http://127.0.0.1")
    paste(database, blocks(PAYMENTS, "sql")[0])
    paste(database, """select rdq.alter_queue('payments', '{"ladder": ["10ms"]}')""")
    names: dict[str, Any] = {"__name__": __name__}
    exec("".join(blocks(PAYMENTS, "python")[:2]), names)
    order = {"id": str(uuid4()), "card": "tok_1", "cents": 1250}
    with names["pool"], names["bank"], TestClient(names["app"]) as client:
        assert [client.post("/orders", json=order).status_code for _ in range(2)] == [202, 202]
        yield names


@pytest.mark.parametrize(
    ("takes_keys", "answers", "ending"),
    [
        (True, [504, 409, 200], ("paid", "SUCCEEDED")),
        (True, [402], ("declined", "SUCCEEDED")),
        (False, [504], ("open", "DEAD")),
    ],
)
def test_an_order_is_charged_under_one_key(
    shop: dict[str, Any],
    database: str,
    db: Connection,
    takes_keys: bool,
    answers: list[int],
    ending: tuple[str, str],
) -> None:
    keys: list[str] = []

    def bank(request: httpx.Request) -> httpx.Response:
        keys.append(request.headers["Idempotency-Key"])
        return httpx.Response(answers[len(keys) - 1])

    if not takes_keys:
        paste(database, blocks(PAYMENTS, "sql")[1])
    shop["bank"] = httpx.Client(base_url=shop["bank"].base_url, transport=httpx.MockTransport(bank))
    Runner(database, queues=["payments"], handlers=shop["handlers"]).run(until_idle=True)
    assert db.execute("select state, status from orders, rdq.tasks").fetchall() == [ending]
    assert keys == keys[:1] * len(answers)


def test_the_runner_for_payments_retries_while_the_bank_is_down(shop, database, db, tmp_path):
    (tmp_path / "payments.py").write_text(blocks(PAYMENTS, "python")[1])
    [run], [closed_port] = blocks(PAYMENTS, "sh"), free_ports(1)
    Shell(database, tmp_path).type(
        f"BANK_URL=http://127.0.0.1:{closed_port} {run.strip()} --until-idle"
    )
    assert db.execute("select error_class from rdq.attempt").fetchall() == [("TRANSIENT",)] * 8
