"""Tells Django's test databases from the real ones.

Django has no function for that. Its test runner, like pytest-django, overwrites the ``NAME`` of
each database that the tests use, and leaves the others alone. So the app notes the names when it
loads. A name alone proves nothing, since that of a real database may begin with ``test_`` too.
"""

import json
import os
import sys
from typing import Final

from django.db import connections
from django.db.backends.base.creation import TEST_DATABASE_PREFIX

# A child process loads the settings again, and so learns of the test databases by this variable.
_INHERITED: Final = "RDQ_TEST_DJANGO_DATABASES"
_real_names: Final[dict[str, object]] = {}
_DSN_AT_START: Final = os.environ.get("RDQ_DSN")


def note_real_databases() -> None:
    """Remember what the settings name. A child of a test's runner moves to the test databases."""
    for alias, database in connections.settings.items():
        _real_names.setdefault(alias, database["NAME"])
    for alias, name in json.loads(os.environ.get(_INHERITED, "{}")).items():
        if alias in connections:
            connections.settings[alias]["NAME"] = name
            connections[alias].close()


def variables_for_children() -> dict[str, str]:
    """Return the environment that keeps the models of child processes in the test databases."""
    names = {alias: _name(alias) for alias in connections if has_test_database(alias)}
    return {_INHERITED: json.dumps(names)}


def is_under_test() -> bool:
    """Whether Django has set up its test environment, or a test database."""
    # The public sign, mail.outbox, also exists wherever the backend "locmem" is in use.
    state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    return hasattr(state, "saved_data") or any(
        _is_renamed(alias) and _name(alias).startswith(_test_name(alias) or TEST_DATABASE_PREFIX)
        for alias in connections
    )


def has_test_database(alias: str) -> bool:
    """Under test, say whether this alias leads to a database that is meant for tests."""
    if primary := connections[alias].settings_dict["TEST"].get("MIRROR"):
        return _name(alias) == _name(primary) and has_test_database(primary)
    return _is_renamed(alias) or _name(alias) == _test_name(alias)


def has_set_dsn() -> bool:
    """Whether the tests have set RDQ_DSN themselves, as the fixture `rdq` does."""
    return os.environ.get("RDQ_DSN") != _DSN_AT_START


def aliases_of(real_name: str | None) -> list[str]:
    """Return the aliases whose database has this name outside of tests."""
    return [alias for alias, name in _real_names.items() if real_name and name == real_name]


def _is_renamed(alias: str) -> bool:
    return alias in _real_names and _name(alias) != str(_real_names[alias])


def _name(alias: str) -> str:
    return str(connections[alias].settings_dict["NAME"])


def _test_name(alias: str) -> str | None:
    name = connections[alias].settings_dict.get("TEST", {}).get("NAME")
    return str(name) if name else None
