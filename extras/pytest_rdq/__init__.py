"""The pytest plugin of rdq: three fixtures, and no hooks or options.

pytest loads it in every project in which rdq-runner is installed. So it stands outside the package
`rdq_runner`, and imports that package only when a test asks for a fixture.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from rdq_runner.testing import Sandbox


@pytest.fixture(scope="session")
def rdq_template() -> Iterator[str]:
    """The URI of the migrated database of which each test gets a copy. Extend it to add tables."""
    from rdq_runner.testing import temporary_database

    with temporary_database() as dsn:
        yield dsn


@pytest.fixture
def rdq_dsn(rdq_template: str) -> Iterator[str]:
    """The URI of the test's own database. Override it if your tests already have a database."""
    from rdq_runner.testing.databases import temporary_copy

    with temporary_copy(rdq_template) as dsn:
        yield dsn


@pytest.fixture
def rdq(rdq_dsn: str, monkeypatch: pytest.MonkeyPatch) -> Iterator["Sandbox"]:
    """A Sandbox in the test's database. During the test, RDQ_DSN names that database."""
    from rdq_runner.testing import Sandbox

    monkeypatch.setenv("RDQ_DSN", rdq_dsn)
    with Sandbox(rdq_dsn) as sandbox:
        yield sandbox
