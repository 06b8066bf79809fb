"""The metrics of an intake's sources. Each has the label ``queue``, which is the source's name."""

from prometheus_client import CollectorRegistry, Counter, Gauge


class SourceMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        def gauge(name: str, text: str, *labels: str) -> Gauge:
            return Gauge(f"rdq_source_{name}", text, ["queue", *labels], registry=registry)

        def counter(name: str, text: str, *labels: str) -> Counter:
            return Counter(f"rdq_source_{name}", text, ["queue", *labels], registry=registry)

        self.up = gauge("up", "1 if this intake can read the source and store its letters.")
        self.lag = gauge("lag", "Dead letters that wait at the broker, for all intakes together.")
        self.listening = gauge(
            "listening", "1 if the consumer of a destination shows life.", "destination"
        )
        self.letters = counter(
            "letters", "Letters taken in: new, known, returned, late.", "outcome"
        )
        self.sends = counter(
            "sends", "Messages sent back: confirmed, unroutable, rejected, unconfirmed.", "result"
        )
        self.presumed = counter(
            "presumed", "Returned messages that are presumed to have succeeded."
        )
        self.errors = counter("errors", "Times that the broker failed, or could not be reached.")
