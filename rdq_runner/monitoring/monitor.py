"""Starts and stops everything that makes a runner observable; none of it can delay its work."""

import os
import threading
from collections.abc import Callable
from typing import Final

from prometheus_client import CollectorRegistry, ProcessCollector

from rdq_runner.database.sessions import Database, Session
from rdq_runner.monitoring.counters import Metrics
from rdq_runner.monitoring.gauges import QueueGauges, RunnerGauges
from rdq_runner.monitoring.health import Checks, HealthServer
from rdq_runner.monitoring.registry import Entry, Registry
from rdq_runner.tasks.leases import Leases

LEAVE_SECONDS: Final = 2.0
"""How long a shutdown waits until the runner's row in ``rdq.runners`` is deleted."""


class Monitor:
    """The metrics, the HTTP server, and the runner's row in ``rdq.runners``.

    :param knows: returns whether this runner has a handler, given the queue and the handler.
    :param overdue: returns how many handlers are still running after their timeout.
    :param metrics_registry: the registry of an application that serves it by itself. None creates a
        new one, which also has the memory and CPU metrics of the process.
    :raises ValueError: if the registry has the metrics of another runner, or if no file can be
        created in the folder PROMETHEUS_MULTIPROC_DIR.
    """

    def __init__(
        self,
        database: Database,
        leases: Leases,
        entry: Entry,
        knows: Callable[[str, str], bool],
        overdue: Callable[[], int],
        metrics_registry: CollectorRegistry | None = None,
    ) -> None:
        if metrics_registry is None:
            metrics_registry = CollectorRegistry()
            ProcessCollector(registry=metrics_registry)
        self._metrics_registry = metrics_registry
        try:
            self.metrics = Metrics(metrics_registry, knows)
        except OSError as error:
            # With this variable, the client library keeps every value in a file.
            raise ValueError(
                "no file can be created in the folder that PROMETHEUS_MULTIPROC_DIR names,"
                f" {os.environ.get('PROMETHEUS_MULTIPROC_DIR')!r} ({error.strerror}); create the"
                " folder, or unset the variable, because a runner does not need it"
            ) from error
        self._queues = QueueGauges(database, entry.queues)
        self.metrics.show(
            RunnerGauges(
                entry=entry,
                leases=leases,
                database=database,
                label=self.metrics.label,
                overdue=overdue,
            )
        )
        self.metrics.show(self._queues)
        self._registration = Registry(Session(database, "registry", quiet=True), entry, leases)
        # It is not one of the threads that /healthz checks: a runner works without its row.
        self._thread = threading.Thread(
            target=self._registration.run, name="rdq-registry", daemon=True
        )
        self._server: HealthServer | None = None

    def start(self, health: Checks, address: str, port: int | None) -> None:
        """Start the registration, and the HTTP server if there is a port.

        :raises OSError: if the server cannot listen on the address.
        """
        if port is not None:
            self._server = HealthServer(address, port, self._metrics_registry, health)
            self._server.start()
        self._thread.start()

    def stop(self) -> None:
        """Stop everything, and remove the metrics from the registry."""
        self._registration.stop()
        if self._thread.is_alive():
            self._thread.join(LEAVE_SECONDS)
        if self._server:
            self._server.stop()
        self._queues.close()
        self.metrics.close()
