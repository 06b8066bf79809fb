"""Plays a property with many seeds. RDQ_TEST_SEEDS says with how many."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

import pytest


def seeds(quick: int, thorough: int) -> pytest.MarkDecorator:
    quick = int(os.environ.get("RDQ_TEST_SEEDS", quick))
    more = [pytest.mark.thorough(reason="repeats: more examples"), pytest.mark.timeout(1800)]
    return pytest.mark.parametrize(
        "seeds",
        [
            pytest.param(range(quick), id="quick"),
            pytest.param(range(quick, quick + thorough), id="more", marks=more),
        ],
    )


@contextmanager
def telling(*story: object) -> Iterator[None]:
    """Add to a failure what led to it."""
    try:
        yield
    except Exception as error:
        error.add_note("\n".join(map(str, story)))
        raise
