"""Gives a Celery task in rdq's runner what a worker would have set up for it."""

import atexit
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

import celery
from celery import signals
from celery.app.trace import setup_worker_optimizations
from celery.fixups.django import DjangoFixup
from celery.utils.nodenames import gethostname, nodename
from celery.worker import WorkController

_NODE = "rdq"


def is_in_runner(request: Any) -> bool:
    """Whether rdq's runner runs this request, and neither a worker nor Celery's `apply`."""
    return bool(request.is_eager) and str(request.hostname).startswith(f"{_NODE}@")


class _Worker(WorkController):  # type: ignore[misc]
    """What the receivers of signals get: a worker with its settings, and no pool or consumer."""

    def setup_instance(self, **options: Any) -> None:
        self.options = options


class WorkerSetup:
    """Does nothing before the first task, since producers and workers import the handlers too."""

    def __init__(self, app: celery.Celery) -> None:
        self.hostname: str = nodename(_NODE, gethostname())
        self._app = app
        self._lock = threading.Lock()
        self._is_started = False
        self._django: list[Any] = []
        self._failed: list[Callable[[], object]] = []

    @contextmanager
    def for_task(self) -> Iterator[None]:
        """Prepare the process and this thread for one task, and clean up after it."""
        self._app.set_current()
        with self._lock:
            if self._is_started:
                self._repeat_failed()
            else:
                self._start()
                self._is_started = True
        self._close_connections()
        try:
            yield
        finally:
            self._close_connections()

    def _start(self) -> None:
        app, hostname = self._app, self.hostname
        worker = _Worker(app, hostname, pool_cls="threads")
        # Makes it the app of all threads, and keeps the request of a task with its own __call__.
        setup_worker_optimizations(app, hostname)
        self._send(signals.celeryd_init, hostname, instance=worker, conf=app.conf, options={})
        receivers = self._send(signals.worker_init, worker)
        owners = (getattr(receiver, "__self__", None) for receiver in receivers)
        self._django = [each.worker_fixup for each in owners if isinstance(each, DjangoFixup)]
        for fixup in self._django:
            # It closes inherited descriptors twice, and here another thread may reuse one between.
            signals.worker_process_init.disconnect(fixup.on_worker_process_init)
        app.loader.init_worker_process()
        self._send(signals.worker_process_init, hostname)
        atexit.register(signals.worker_process_shutdown.send, hostname, pid=os.getpid(), exitcode=0)

    def _send(self, signal: Any, sender: object, **named: object) -> list[object]:
        """Send a signal, and return its receivers. Celery logs the error of one, and goes on."""
        responses = signal.send(sender, **named)
        for receiver, response in responses:
            if isinstance(response, Exception):
                self._failed.append(partial(receiver, signal=signal, sender=sender, **named))
        return [receiver for receiver, _ in responses]

    def _repeat_failed(self) -> None:
        """The first task is often a probe, so a receiver may have met the outage itself."""
        for receiver in [*self._failed]:
            with suppress(Exception):
                receiver()
                self._failed.remove(receiver)

    def _close_connections(self) -> None:
        """Celery leaves this out for an eager task. As in a worker, an error fails no task."""
        for fixup in self._django:
            with suppress(Exception):
                fixup.close_database()
                fixup.close_cache()
