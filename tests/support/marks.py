"""Keeps some parameters of a test out of CI."""

import pytest


def thorough(values, *, reason):
    """Return the values with the marker `thorough`. A tuple is one set of parameters."""
    mark = pytest.mark.thorough(reason=reason)
    return [pytest.param(*(v if isinstance(v, tuple) else [v]), marks=mark) for v in values]
