"""A dead head is imported while a claim serves its strict lane."""

import pytest
from psycopg.types.json import Jsonb

from tests.sql.races.sessions import Session

IMPORT = "select rdq.import_tasks(%s)"


@pytest.fixture
def purged_head(first: Session) -> Jsonb:
    """The envelope of a dead head that was purged, in an array. A later task waits."""
    first.alter(lane_order="strict")
    head = first.submit(lane="a")
    first.submit(lane="a")
    first.cancel(head)
    envelope = first.value("select rdq.envelope(%s)", head)
    first.purge(head)
    return Jsonb([envelope])


def test_an_import_sees_the_task_that_an_open_claim_starts(
    first: Session, second: Session, purged_head: Jsonb
) -> None:
    with first.transaction():
        first.claim_one()
        call = second.start(second.execute, IMPORT, purged_head)
        call.wait_until_blocked_by(first)
    call.result()
    assert first.value("select blocks from rdq.dead") is False


def test_a_claim_starts_nothing_behind_a_head_that_is_being_imported(
    first: Session, second: Session, purged_head: Jsonb
) -> None:
    with first.transaction():
        first.execute(IMPORT, purged_head)
        assert second.claim() == []
    assert first.value("select blocks from rdq.dead") is True
