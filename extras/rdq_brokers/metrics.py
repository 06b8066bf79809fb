"""The metrics of an intake's sources. Each has the label ``queue``, which is the source's name."""

from prometheus_client import CollectorRegistry, Counter, Gauge


class SourceMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        def gauge(name: str, text: str, *labels: str) -> Gauge:
            return Gauge(f"rdq_source_{name}", text, ["queue", *labels], registry=registry)

        def counter(name: str, text: str, *labels: str) -> Counter:
            return Counter(f"rdq_source_{name}", text, ["queue", *labels], registry=registry)

        self.up = gauge("up", "1 if this intake can read the source and store its letters.")
        self.lag = gauge(
            "lag",
            "Letters that wait at the broker for any intake, so take the max. NaN while the"
            " source is down; for Redis at most 10,000.",
        )
        self.listening = gauge(
            "listening",
            "1 if that topic or queue has a live consumer. Without it no success is presumed.",
            "destination",
        )
        self.letters = counter(
            "letters",
            "Letters that were new, known, returned to their task, or late for their window.",
            "outcome",
        )
        self.sends = counter(
            "sends",
            "Messages sent back: confirmed, unroutable, misrouted, rejected, unconfirmed.",
            "result",
        )
        self.presumed = counter(
            "presumed", "Returned messages that are presumed to have succeeded."
        )
        self.errors = counter("errors", "Errors of the broker, each followed by a new connection.")
