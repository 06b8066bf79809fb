"""The intake of a broker's dead letters: its rate, its memory, and what sent leases cost others.

The intake cannot be faster than the slower of its two ends alone, so each round measures all three.
The brokers are processes of the benchmark: their processor time counts as the client's.
"""

import atexit
import json
import re
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from bench.case import Case, Miscounted, Options
from bench.contender import Connection
from bench.contenders.rdq import QUEUE, Rdq
from bench.explained import explain, summary
from bench.figures import Figures
from bench.payloads import failure_for, number_of, payloads
from bench.processes import WorkerFailed, running
from bench.stage import DRAIN_SECONDS, LOOK_SECONDS, Stage, TooSlow
from rdq_brokers import parcels
from rdq_brokers.adapter import BATCH_LETTERS, Source
from rdq_brokers.letters import Failure, Letter, Message
from rdq_brokers.sources import adapter_of
from tools.brokers.registry import LOGIN, Registry
from tools.postgres import ServerError

if TYPE_CHECKING:
    from bench.backlogs import Backlogs

BROKERS: Final = ("Kafka", "RabbitMQ")
LETTERS: Final = 20_000
MANY: Final = 100_000
CLAIM_BATCH: Final = 10
LOOKS: Final = {"claim": 100, "doctor": 20}
WARM_UP: Final = 10
SEND_BATCH: Final = 1000


def cases(options: Options) -> Sequence[Case]:
    """The rates in every round; what grows, once."""
    count, many = options.tasks or LETTERS, options.tasks or MANY
    rates = [
        Case("intake", f"{name}, {count:,} letters", (Rdq,), partial(_rate, name, count))
        for name in BROKERS
    ]
    rates.append(Case("intake", f"Kafka, {count:,} in Avro", (Rdq,), partial(_avro_rate, count)))
    growth = {f"memory, {name}": partial(_memory, name, many) for name in BROKERS}
    growth[f"{many:,} sent leases"] = partial(_beside_sent, many)
    return rates + [Case("growth, intake", v, (Rdq,), run, once=True) for v, run in growth.items()]


@cache
def _broker(name: str) -> "Backlogs":
    """Start a broker, for the rest of the benchmark."""
    # Only this workload needs the brokers' clients.
    from bench import backlogs
    from tools.brokers.kafka import Kafka
    from tools.brokers.rabbitmq import RabbitMQ

    stack = ExitStack()
    atexit.register(stack.close)
    try:
        if name == "Kafka":
            return backlogs.KafkaBacklogs(stack.enter_context(Kafka()))
        return backlogs.RabbitBacklogs(stack.enter_context(RabbitMQ()))
    except (OSError, ServerError) as error:
        raise WorkerFailed(f"{name} cannot be started: {error}") from error


def _rate(name: str, count: int, _: Rdq, stage: Stage) -> Figures:
    broker = _broker(name)
    with broker.backlog(count) as source:
        bare = broker.bare_rate(source, count)
    with stage.another() as other:
        direct = _direct_rate(broker, other, count)
    figures = _drain(broker, stage, count)
    extra = {
        "bare client, letters/s": bare,
        "take_in alone, letters/s": direct,
        "÷ the slower end": figures.rate / min(bare, direct),
    }
    return replace(figures, extra=extra)


def _avro_rate(count: int, _: Rdq, stage: Stage) -> Figures:
    from bench import backlogs, orders

    broker = _broker("Kafka")
    assert isinstance(broker, backlogs.KafkaBacklogs)
    with stage.another() as other:
        plain = _drain(broker, other, count, broker.backlog(count, orders.as_json(count)))
    with Registry() as registry:
        values = orders.as_avro(count, registry.register("orders", json.dumps(orders.SCHEMA)))
        url = registry.url.replace("//", f"//{LOGIN}@")
        figures = _drain(broker, stage, count, broker.backlog(count, values), url)
    with stage.session() as connection:
        query = "select count(*) from rdq.task where headers ? 'schema'"
        if (decoded := connection.execute(query).fetchall()[0][0]) != count:
            raise Miscounted(f"{decoded} of {count} letters are decoded")
    extra = {
        "plain JSON, letters/s": plain.rate,
        "÷ plain JSON": figures.rate / plain.rate,
        "requests to the registry": len(registry.asked),
    }
    return replace(figures, extra=extra)


def _memory(name: str, many: int, _: Rdq, stage: Stage) -> Figures:
    with stage.another() as other:
        [least] = _drain(_broker(name), other, many // 10).extra.values()
    figures = _drain(_broker(name), stage, many)
    [most] = figures.extra.values()
    extra = {
        f"peak RSS for {many // 10:,}, MiB": least,
        f"peak RSS for {many:,}, MiB": most,
        f"for {many:,} ÷ for {many // 10:,}": most / least,
    }
    return replace(figures, extra=extra)


def _drain(
    broker: "Backlogs",
    stage: Stage,
    count: int,
    backlog: AbstractContextManager[str] | None = None,
    registry: str = "",
) -> Figures:
    """Measure ``rdq-runner intake`` from the commit of its first batch to that of its last."""
    from bench.backlogs import origin_of

    config = stage.folder / "rdq.toml"
    command = [sys.executable, "-m", "rdq_runner", "intake", "--config", str(config)]
    with backlog or broker.backlog(count) as source, stage.session() as connection:
        config.write_text(
            f'[sources.{QUEUE}]\nbroker = "{broker.name}"\nurl = "env:BROKER"\nfrom = "{source}"\n'
            + 'registry = "env:REGISTRY"\n' * bool(registry)
            + f'return_to = ["{origin_of(source)}"]\n' * (broker.name == "kafka")
        )
        log, environment = stage.log("intake"), {"BROKER": broker.url, "REGISTRY": registry}
        with running([*command, "--dsn", stage.dsn], log, environment=environment) as process:
            _wait_for_tasks(connection, 1)
            stage.meter.begin(stage.name)
            early = _wait_for_tasks(connection, 1)
            if (stored := _wait_for_tasks(connection, count)) != count or early == count:
                raise Miscounted(f"{stored} of {count} letters, and {early} before the time began")
            status = Path(f"/proc/{process.pid}/status").read_text()
            [peak] = re.findall(r"^VmHWM:\s+(\d+) kB", status, re.MULTILINE)
            return stage.meter.end(count - early, peak=int(peak) / 1024)


def _wait_for_tasks(connection: Connection, count: int) -> int:
    """Return how many there are, once there are so many. Counts seldom, since that is work too."""
    began, first = time.monotonic(), None
    while True:
        [(found,)] = connection.execute("/* bench */ select count(*) from rdq.task")
        if found >= count:
            return int(found)
        first, spent = found if first is None else first, time.monotonic() - began
        if spent > DRAIN_SECONDS:
            raise TooSlow(f"{found} of {count} letters within {DRAIN_SECONDS:g} s")
        left = (count - found) * spent / (found - first) if found > first else 0
        time.sleep(max(LOOK_SECONDS, min(left / 2, spent)))


def _direct_rate(broker: "Backlogs", stage: Stage, count: int) -> float:
    """Call the function with what the intake would give it, all of which is prepared before."""
    adapter = adapter_of(broker.name)
    defaults = {name: option.default for name, option in adapter.OPTIONS.items()}
    letters: list[Letter] = []
    with broker.backlog(count) as name:
        source = Source(QUEUE, broker.name, broker.url, name, options=defaults)
        with closing(adapter(source)) as reader:
            while len(letters) < count:
                if received := reader.receive(1):
                    reader.acknowledge(received)
                    letters += received
    first, *batches = _parcels(source, letters, BATCH_LETTERS)
    with stage.session() as connection:
        _announce(connection, source)
        _take_in(connection, first)
        began = time.monotonic()
        stored = sum(_take_in(connection, batch) for batch in batches)
        return stored / (time.monotonic() - began)


def _beside_sent(many: int, contender: Rdq, stage: Stage) -> Figures:
    """Measure in two databases in turn: beside no sent lease, and beside so many."""
    queries = {"claim": contender.claim_query(CLAIM_BATCH), "doctor": "select * from rdq.doctor()"}
    extra: dict[str, float] = {}
    with stage.another() as other, other.session() as without, stage.session() as beside:
        for connection, count in ((without, 0), (beside, many)):
            _send(contender, connection, count)
            due = payloads(CLAIM_BATCH * (WARM_UP + LOOKS["claim"]))
            contender.submit_many(connection, "no-op", due)
            connection.execute("vacuum analyze")
        stage.meter.checkpoint()
        stage.meter.begin(stage.name)
        for what, query in queries.items():
            in_turn = [
                (explain(without, query), explain(beside, query))
                for _ in range(WARM_UP + LOOKS[what])
            ][WARM_UP:]
            if what == "claim" and any(c.rows != CLAIM_BATCH for pair in in_turn for c in pair):
                raise Miscounted("a claim missed a task")
            few = summary((cost for cost, _ in in_turn), f"{what} beside 0")
            most = summary((cost for _, cost in in_turn), f"{what} beside {many:,}")
            extra |= few | most
            for unit, a, b in zip(("ms", "buffers"), few.values(), most.values(), strict=True):
                extra[f"{what} beside {many:,} ÷ beside 0, {unit}"] = b / a
        return stage.meter.end(CLAIM_BATCH * LOOKS["claim"], **extra)


def _send(contender: Rdq, connection: Connection, count: int) -> None:
    """Let so many letters be retried at once, and their messages be confirmed."""
    source = Source(QUEUE, "kafka", "", "orders-dlt", {"orders": "orders"})
    _announce(connection, source)
    contender.set_policy(connection, error_rules=[{"match": "Unavailable", "class": "TRANSIENT"}])
    for parcel in _parcels(source, [*map(_letter, payloads(count))], SEND_BATCH):
        _take_in(connection, parcel)
        [claims] = connection.execute(
            "select array_agg(task_id), array_agg(claim_token) from rdq.claim(%s, 'bench', %s)",
            [[QUEUE], SEND_BATCH],
        )
        connection.execute("select count(*) from rdq.origins(%b, %b)", claims)
        places = ["orders"] * len(claims[0])
        connection.execute("select count(*) from rdq.sent(%b, %b, %b::text[])", [*claims, places])
    [(sent,)] = connection.execute("select sent from rdq.sources")
    if sent != count:
        raise Miscounted(f"{sent} of {count} leases are sent")


def _letter(text: str) -> Letter:
    error = failure_for(number_of(text))
    said = Failure(error["type"], error["message"], error["stack"])
    return Letter(Message(text.encode()), text[:12], failure=said)


def _parcels(source: Source, letters: Sequence[Letter], size: int) -> Iterator[parcels.Parcel]:
    for begin in range(0, len(letters), size):
        yield parcels.packed(source, letters[begin : begin + size])


def _announce(connection: Connection, source: Source) -> None:
    query = "select rdq.source_seen(%s, %s, %s, '1 hour', '1 hour')"
    connection.execute(query, [source.name, source.broker, bool(source.return_to)])


def _take_in(connection: Connection, parcel: parcels.Parcel) -> int:
    query = "select count(*) from rdq.take_in(%s, %b::text::jsonb, %b::bytea[], %b::bytea[])"
    [(count,)] = connection.execute(query, [QUEUE, *parcel])
    return int(count)
