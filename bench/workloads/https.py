"""Signed callbacks over HTTPS to nginx: many at once, and in one strict lane from far away.

The receiver's log is the clock, for every contender alike. The first fifth of the callbacks does
not count, so that neither Python's imports nor Node's compiler do.
"""

import base64
import hmac
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Final

from bench.case import LOAD_BATCH, READY_SECONDS, RIVAL, Case, Miscounted, Options, check_executions
from bench.contenders.rdq import Rdq
from bench.delay import HANDSHAKE, LOOPBACK
from bench.figures import Figures
from bench.meter import CLOCK_TICK_SECONDS, processor_seconds
from bench.nginx import Arrival, Nginx, nginx
from bench.payloads import payloads
from bench.peer import Peer
from bench.processes import WorkerFailed, exported, saying_where
from bench.stage import Stage, wait_for
from bench.tables import PER_CPU_SECOND

TASKS: Final = 10_000
SERIAL_TASKS: Final = 50
WARM_UP_SHARE: Final = 0.2
CONCURRENCY: Final = 100
ROUND_TRIP_SECONDS: Final = 0.05
KEY: Final = bytes(range(32))
SECRET_VARIABLE: Final = "RDQ_BENCH_SECRET"


def cases(options: Options) -> Sequence[Case]:
    """A hundred at once on the loopback, and one at a time at a distance."""

    def near(contender: Rdq | Peer, stage: Stage) -> Figures:
        tasks = options.tasks or TASKS
        with nginx(stage) as receiver:
            return _measure(contender, stage, receiver, receiver.port, tasks, in_order=False)

    def far(contender: Rdq, stage: Stage) -> Figures:
        tasks = min(options.tasks or SERIAL_TASKS, SERIAL_TASKS)
        with nginx(stage) as receiver:
            way = (str(receiver.socket), str(ROUND_TRIP_SECONDS), HANDSHAKE)
            with saying_where("bench.delay", *way) as port:
                return _measure(contender, stage, receiver, int(port), tasks, in_order=True)

    distant = f"1 strict lane, {ROUND_TRIP_SECONDS * 1000:g} ms away"
    return [
        Case("HTTPS", f"{CONCURRENCY} at once", (Rdq, Peer), near, (RIVAL,)),
        Case("HTTPS", distant, (Rdq,), far),
    ]


def _measure(
    contender: Rdq | Peer, stage: Stage, receiver: Nginx, port: int, tasks: int, in_order: bool
) -> Figures:
    url = f"https://{LOOPBACK}:{port}/"
    variables = {
        "RDQ_BENCH_URL": url,
        SECRET_VARIABLE: f"whsec_{base64.b64encode(KEY).decode()}",
        "SSL_CERT_FILE": str(receiver.certificate),
        "NODE_EXTRA_CA_CERTS": str(receiver.certificate),
    }
    with exported(variables), ExitStack() as stack:
        pid = stack.enter_context(
            _peer_sends(contender, stage, tasks)
            if isinstance(contender, Peer)
            else _rdq_sends(contender, stage, url, tasks, in_order)
        )
        receiver.arrivals.wait_for(1, READY_SECONDS)
        receiver.arrivals.wait_for(int(tasks * WARM_UP_SHARE))
        [before] = processor_seconds(pid)
        stage.meter.begin(stage.name)
        counted = max(tasks - receiver.arrivals.count(), 1)
        receiver.arrivals.wait_for(tasks)
        figures = stage.meter.end(counted)
        [after] = processor_seconds(pid)
        wait_for(stage, contender.drained)
    arrivals = [Arrival(*words) for words in receiver.arrivals.lines()]
    check_arrivals(arrivals, tasks)
    extra: dict[str, float] = {"connections": len({one.connection for one in arrivals})}
    if not in_order:
        extra[PER_CPU_SECOND] = counted / max(after - before, CLOCK_TICK_SECONDS)
    return replace(figures, extra=extra)


@contextmanager
def _rdq_sends(rdq: Rdq, stage: Stage, url: str, tasks: int, in_order: bool) -> Iterator[int]:
    """Give a runner so many callbacks; provide its process id."""
    with stage.session() as connection:
        rdq.set_endpoint(connection, url, f"env:{SECRET_VARIABLE}")
        if in_order:
            rdq.set_policy(connection, lane_order="strict", lane_by="handler")
        rdq.submit_many(connection, "callback", payloads(tasks))
        with rdq.worker(
            stage, "callback", CONCURRENCY, allow_destination=f"{LOOPBACK}/32"
        ) as runner:
            yield runner.pid
        check_executions(rdq.executions(connection), "callback", tasks)


@contextmanager
def _peer_sends(peer: Peer, stage: Stage, tasks: int) -> Iterator[int]:
    """Do the same with another project's worker."""
    if peer.name != RIVAL:
        raise WorkerFailed(f"of the other projects, only {RIVAL} has a handler for callbacks")
    with peer.process(stage, 1) as worker:
        worker.ask("submit_many", work="callback", count=tasks, batch=LOAD_BATCH)
        worker.ask("work", work="callback", concurrency=CONCURRENCY)
        yield worker.pid
        check_executions(worker.ask("executed")["count"], "callback", tasks)


def check_arrivals(arrivals: Sequence[Arrival], tasks: int) -> None:
    """Check that each task has arrived once with a signature, and that the last one's is right.

    :raises Miscounted: it is not so.
    """
    good = {a.message_id for a in arrivals if a.status == "204" and a.signature.startswith("v1,")}
    if not len(arrivals) == len(good) == tasks:
        raise Miscounted(f"{len(good)} of {tasks} tasks arrived, in {len(arrivals)} requests")
    # nginx does not log a body that it discards, so this tries each payload.
    last = arrivals[-1]
    signed = (f"{last.message_id}.{last.timestamp}.{text}".encode() for text in payloads(tasks))
    digest = base64.b64decode(last.signature.removeprefix("v1,"))
    if not any(hmac.digest(KEY, text, "sha256") == digest for text in signed):
        raise Miscounted("the signature of a callback is wrong")
