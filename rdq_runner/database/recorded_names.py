"""Pickles the exceptions whose ``__module__`` is a name in stored data, and no module.

A history records an exception by its module and name, and fingerprints and error rules depend on
that. But pickle imports ``__module__``, as when a handler's ``errors`` go to a child process.
"""

import copyreg
import pkgutil
from collections.abc import Callable


class RecordedName(type):
    """The metaclass of such an exception, which sets ``_defined_in = __name__`` in its body."""


def _reference(kind: RecordedName) -> str | tuple[Callable[[str], RecordedName], tuple[str]]:
    if module := vars(kind).get("_defined_in"):
        return pkgutil.resolve_name, (f"{module}:{kind.__qualname__}",)
    return kind.__qualname__  # a subclass, which pickle finds as usual


copyreg.pickle(RecordedName, _reference)
