"""Names with values, as in a query, a form or a command line."""

from collections.abc import Iterable, Iterator


def conflicts(pairs: Iterable[tuple[str, object]]) -> Iterator[str]:
    """Yield each name that comes again with another value. A dictionary would drop the first."""
    first: dict[str, object] = {}
    return (name for name, value in pairs if first.setdefault(name, value) != value)
