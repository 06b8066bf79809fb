"""Sends a failure that repeats within a batch only once."""

from psycopg.types.json import Jsonb

from rdq_server.core import exact_json, jsonb_guard


def once(failures: list[object]) -> list[object]:
    """Return each failure or None, but for a repeated one the position of the first, from 1."""
    firsts: dict[bytes, int] = {}
    sent: list[object] = []
    for place, failure in enumerate(failures, 1):
        first = place if failure is None else firsts.setdefault(exact_json.encode(failure), place)
        sent.append(failure if first == place else first)
    if sent != failures:
        # PostgreSQL still works through each copy, so each counts for the limits.
        jsonb_guard.check(map(Jsonb, failures))
    return sent
