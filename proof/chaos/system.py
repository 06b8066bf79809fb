"""What a run needs of the PostgreSQL under test, and what it is asked to do."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Protocol

Fault = Callable[[Random], None]
"""Breaks something, holds it for a while, and repairs it. It raises if nothing was broken."""


class System(Protocol):
    """A PostgreSQL on this machine that runs already, and has no rdq yet."""

    @property
    def port(self) -> int:
        """Leads from 127.0.0.1 to the primary, as `postgres` without a password."""

    @property
    def faults(self) -> Mapping[str, Fault]:
        """Its own faults by name. A run adds those of workers, backends and the network."""


@dataclass(frozen=True)
class Plan:
    """A run goes on until it has its seconds, its tasks, and each fault as often as asked."""

    folder: Path
    """An empty folder for the builds, logs, history and dump."""
    seed: int = 1
    seconds: float = 120
    tasks: int = 0
    rate: float = 60
    """Submits a second, unless the workers fall behind."""
    pause: float = 3
    """The mean number of seconds between two faults."""
    rounds: int = 1
    """How often each fault of the system happens at least."""


def address(port: int) -> str:
    return f"host=127.0.0.1 port={port} user=postgres dbname=postgres"
