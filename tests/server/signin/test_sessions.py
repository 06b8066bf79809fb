"""When a session ends, and what other sites can do with it."""

from typing import Any

import pytest

from tests.server.signin.visitors import COOKIE, OLD_KEY, Visitor, session
from tests.support.servers import Api, Site
from tests.support.waiting import wait_until


@pytest.mark.parametrize(
    ("cookie", "counts"),
    [
        ({"idle": 28, "age": 478}, True),
        ({"idle": 30}, False),
        ({"age": 480}, False),
        ({"key": OLD_KEY}, True),
        ({"key": "x" * 32}, False),
        ({"role": "none"}, False),
        ({"role": ""}, False),
        ({"role": "n" * 64}, False),
        ({"role": "postgres"}, False),
    ],
    ids=str,
)
def test_a_cookie_counts_only_in_time_with_a_known_key_and_a_granted_role(
    visitor: Visitor, strict: Site, cookie: dict[str, Any], counts: bool
) -> None:
    visitor.cookies[COOKIE] = session(strict, **{"role": "lookers", **cookie})
    assert visitor.ask("/runs").status_code == (200 if counts else 303)


@pytest.mark.parametrize(
    "change",
    [
        "revoke {role} from {login}",
        "alter role {role} nologin",
        "alter role {role} valid until 'yesterday'",
        "drop owned by {role}; drop role {role}",
        "alter role {role} rename to old_{role}",
        "alter role {role} rename to old_{role}; create role {role} login role {login}",
    ],
)
def test_a_session_ends_with_its_role(visitor: Visitor, strict: Site, change: str) -> None:
    visitor.sign_in(role := strict.role("viewer"))
    assert visitor.role() == role
    strict.db.execute(change.format(role=role, login=strict.login))
    assert visitor.ask("/runs").headers["location"].startswith("/sign-in")


@pytest.mark.parametrize(
    ("change", "restore"),
    [
        ("revoke {role} from {login}", "grant {role} to {login}"),
        ("revoke lookers from {role}", "grant lookers to {role}"),
        (
            "select rdq.revoke_access('{role}', 'inspector')",
            "select rdq.grant_access('{role}', 'inspector')",
        ),
        ("alter role {role} nologin", "alter role {role} login"),
    ],
)
def test_a_session_stays_ended_when_its_role_is_restored_before_its_next_request(
    visitor: Visitor, strict: Site, change: str, restore: str
) -> None:
    role = strict.role("inspector")
    strict.db.execute(f"grant lookers to {role}")
    visitor.sign_in(role)
    assert visitor.role() == role
    ended = strict.value("select count(*) from rdq.ended_session")
    strict.db.execute(change.format(role=role, login=strict.login))
    if "nologin" in change:
        wait_until(lambda: strict.value("select count(*) from rdq.ended_session") > ended)
    strict.db.execute(restore.format(role=role, login=strict.login))
    assert visitor.ask("/runs").headers["location"].startswith("/sign-in")
    visitor.sign_in(role)
    assert visitor.role() == role


@pytest.mark.parametrize(
    ("headers", "renews"),
    [
        ({"sec-fetch-mode": "navigate", "sec-fetch-user": "?1", "referer": "{}/runs"}, True),
        ({"sec-fetch-mode": "navigate", "referer": "{}/causes"}, True),
        ({"sec-fetch-mode": "navigate", "referer": "{}/runs"}, False),
        ({"sec-fetch-mode": "cors", "referer": "{}/causes"}, False),
    ],
)
def test_only_a_person_keeps_a_session_alive(
    visitor: Visitor, door: Api, headers: dict[str, str], renews: bool
) -> None:
    before = visitor.cookies[COOKIE] = session(door.site, "lookers", idle=20)
    visitor.headers |= {name: value.format(door.url) for name, value in headers.items()}
    assert visitor.role() == "lookers"
    assert (visitor.cookies[COOKIE] != before) == renews


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"sec-fetch-site": "same-origin"}, 303),
        ({"origin": "{}"}, 303),
        ({}, 403),
        ({"origin": "null"}, 403),
        ({"origin": "{}.evil.example"}, 403),
        ({"origin": "http://127.0.0.1"}, 403),
        ({"sec-fetch-site": "same-site", "origin": "{}"}, 403),
        ({"sec-fetch-site": "cross-site"}, 403),
        ({"sec-fetch-site": "none"}, 403),
    ],
)
def test_only_the_consoles_own_pages_can_post(
    visitor: Visitor, door: Api, headers: dict[str, str], status: int
) -> None:
    visitor.sign_in("night_shift")
    visitor.headers = {name: value.format(door.url) for name, value in headers.items()}
    assert visitor.sign_in("night_shift").status_code == status
    assert visitor.ask(f"/queues/{door.site.queue()}/pause", {"reason": "x"}).status_code == status
    assert visitor.ask("/sign-out", {}).status_code == status


def test_signing_in_leads_only_to_pages_of_the_console(visitor: Visitor) -> None:
    def destination(wanted: str) -> str:
        first = visitor.sign_in("lookers", next=wanted).headers["location"]
        return visitor.ask(first).headers["location"]

    assert destination("/causes?queue=a%26b&since=1h") == "/causes?queue=a%26b&since=1h"
    for start in ("//", "https://", "/\\", "/\t/", "/.//", "/a/%2e%2e//", "javascript:", "/\r\n"):
        assert destination(f"{start}evil.example") == "/"


def test_a_large_form_is_not_read_from_a_stranger(visitor: Visitor) -> None:
    response = visitor.ask("/queues/any/pause", {"reason": "x" * 20_000})
    assert "reload this one" in response.text
    assert len(response.text) < 10_000
