"""What the database says of a ``retry_after``. pgTAP has the waits, but cannot see a warning."""

import pytest
from psycopg.types.json import Jsonb

from tests.conftest import Connection


@pytest.mark.parametrize(("given", "warnings"), [(None, 0), ("", 0), ("30", 0), ("soon", 1)])
def test_only_a_wait_that_was_given_and_cannot_be_read_raises_a_warning(
    db: Connection, given: str | None, warnings: int
) -> None:
    db.execute("select rdq.create_queue('q')")
    severities: list[str | None] = []
    db.add_notice_handler(lambda notice: severities.append(notice.severity_nonlocalized))
    db.execute("select rdq.submit('q', 'h', 'x', error => %s)", [Jsonb({"retry_after": given})])
    assert severities == ["WARNING"] * warnings
