"""A declaration waits only for one that changes the same queue, and loses nothing to it."""

import psycopg
import pytest
from psycopg.types.json import Jsonb

pytestmark = pytest.mark.keeps_sessions

BAN = {"h": {"vanish_limit": 1}}
PATIENT = {"h": {"max_attempts": 20}}


@pytest.fixture(autouse=True)
def other_queue(first):
    first.execute("select rdq.create_queue('other')")


def declare(session, queues, policies):
    session.execute("select from rdq.declare_policies(%s, %s)", queues, Jsonb(policies))


def declared(session, queue):
    return session.value("select rdq.declared_policies(%s)", queue)


def test_of_two_that_start_together_the_second_keeps_the_ban_of_the_first(first, second):
    with first.transaction():
        declare(first, ["q", "other"], BAN)
        call = second.start(declare, second, ["other", "q"], PATIENT)
        call.wait_until_blocked_by(first)
    call.result()
    assert declared(first, "q") == declared(first, "other") == {"h": BAN["h"] | PATIENT["h"]}


def test_one_that_changes_nothing_waits_for_nobody(first, second):
    declare(first, ["q"], PATIENT)
    with first.transaction():
        declare(first, ["q"], BAN)
        declare(second, ["q"], PATIENT)
    assert declared(second, "q") == BAN


def test_a_declaration_that_one_queue_gives_up_is_not_lost_to_another(first, second):
    declare(first, ["q"], PATIENT)
    with first.transaction():
        declare(first, ["other"], PATIENT)
        declare(second, ["q"], {"h": {}})
    assert (declared(second, "q"), declared(second, "other")) == ({}, PATIENT)
    with first.transaction():
        declare(first, ["other"], {"h": {}})
        declare(second, ["q"], PATIENT)
    assert (declared(second, "q"), declared(second, "other")) == (PATIENT, {})


def test_an_old_snapshot_deletes_no_declaration_that_another_queue_has_taken(first, second):
    declare(first, ["q"], PATIENT)
    with pytest.raises(psycopg.errors.SerializationFailure), first.transaction():  # noqa: PT012
        first.execute("set transaction isolation level repeatable read")
        declared(first, "q")
        declare(second, ["other"], PATIENT)
        declare(first, ["q"], {"h": {}})
    assert declared(second, "other") == PATIENT
