"""Loads times and intervals from binary results, also those that Python cannot hold."""

from datetime import UTC, datetime, timedelta
from typing import Any

import psycopg
from psycopg.abc import AdaptContext
from psycopg.types.datetime import IntervalBinaryLoader, TimestamptzBinaryLoader


def register(connection: AdaptContext) -> None:
    """Use these loaders on a connection."""
    connection.adapters.register_loader("timestamptz", _Timestamps)
    connection.adapters.register_loader("interval", _Intervals)


class _Timestamps(TimestamptzBinaryLoader):
    """Loads times in UTC; one that Python cannot hold becomes the nearest that it can."""

    def load(self, data: Any) -> datetime:
        try:
            return super().load(data).astimezone(UTC)
        except psycopg.DataError, OverflowError:
            edge = datetime.min if bytes(data)[0] & 0x80 else datetime.max
            return edge.replace(tzinfo=UTC)


class _Intervals(IntervalBinaryLoader):
    """Loads intervals; one that Python cannot hold becomes the longest that it can."""

    def load(self, data: Any) -> timedelta:
        try:
            return super().load(data)
        except psycopg.DataError, OverflowError:
            return timedelta.max
