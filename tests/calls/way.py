"""What the contract asks of a way in: one small application, written as the manual shows.

The application has one function, whose arguments are an order, such as
``{"order": 7, "items": ["tea"]}``. The function

1. writes the arguments that it got as JSON,
2. empties the list ``items`` in place, as careless code does,
3. posts that JSON to the partner, with the id of the call as ``Idempotency-Key``,
4. fails on a status of 400 or more, on a refused connection and on a timeout.

In the next release of the application, the function has one more argument: ``currency``, with the
default "EUR". The handler calls the same guarded code as the application, where there is any.
"""

from abc import ABC, abstractmethod
from typing import ClassVar

from tests.support.waiting import LONGEST_SECONDS

DONE, STORED = "done", "stored"


class Way(ABC):
    """Each module of ``ways/`` lists its classes in ``WAYS``. An object lives for one test."""

    name: ClassVar[str]
    queue: ClassVar[str] = "q"
    cannot: ClassVar[dict[str, str]] = {}
    """The rows of the contract that do not apply, each with the reason."""
    gives_up: ClassVar[bool] = False
    """Whether it has its own retries, so that what it hands over is a dead letter at once."""

    def __init__(self, request, dsn, partner_url):
        self.request = request
        """Pytest's, for fixtures and finalizers."""
        self.dsn = dsn
        self.partner_url = partner_url
        # A row may change these before it calls or works.
        self.timeout = LONGEST_SECONDS
        """How many seconds the function waits for the partner."""
        self.is_next_release = False
        self.holds_connections = False
        """Whether each call is made while its request holds a connection of a default pool."""

    @abstractmethod
    def call(self, orders):
        """Make the first call for all orders at once, and retry nothing.

        When all have ended, return what each caller was told: DONE, STORED or an error's text.
        """

    @abstractmethod
    def work(self):
        """Return a context manager, in which a worker of rdq runs the tasks of the queue."""
