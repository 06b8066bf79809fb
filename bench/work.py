"""What workers written in Python do with a task, whoever's they are."""

import os
import time
from typing import Final

from bench.payloads import message, number_of

FAILURES: Final = 3
"""A task of the storm fails so many times, and succeeds then."""
FRAMES: Final = 9
"""Two lines each: with the first and the last line, and the worker's own, a stack of 20 or more."""
BLOCK_SECONDS: Final = 0.1
"""So long a slow handler takes."""
STAMPS_VARIABLE: Final = "RDQ_BENCH_STAMPS"
"""Names a pipe in the environment; not a socket of datagrams, which other languages may lack."""


class Unavailable(Exception):
    """The failure of a storm."""


def storm(attempt: int, payload: str | bytes) -> None:
    """Fail for the first attempts.

    :param attempt: from 1 on.
    """
    if attempt <= FAILURES:
        _down(FRAMES, number_of(payload))


def mostly(attempt: int, payload: str | bytes) -> None:
    """Fail at the first attempt of each twentieth task."""
    if attempt == 1 and number_of(payload) % 20 == 0:
        _down(FRAMES, number_of(payload))


def fail(payload: str | bytes) -> None:
    """Fail, at every attempt."""
    _down(FRAMES, number_of(payload))


def stamp(payload: bytes) -> None:
    """Send the payload and the time of `time.monotonic_ns` to the benchmark, as a line."""
    now = time.monotonic_ns()
    pipe = os.open(os.environ[STAMPS_VARIABLE], os.O_WRONLY)
    try:
        os.write(pipe, b"%s %d\n" % (payload, now))  # less than PIPE_BUF: one piece
    finally:
        os.close(pipe)


# Two functions in turn: a traceback folds lines that repeat.
def _down(frames: int, order: int) -> None:
    if frames == 0:
        raise Unavailable(message(order))
    _further_down(frames - 1, order)


def _further_down(frames: int, order: int) -> None:
    if frames == 0:
        raise Unavailable(message(order))
    _down(frames - 1, order)
