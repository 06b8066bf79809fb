"""Signing in with a PostgreSQL login."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from rdq_server.console import sent
from rdq_server.signin.passwords import MOST_AT_ONCE
from tests.server.signin.visitors import COOKIE, Visitor
from tests.support.servers import PASSWORD, Api, Site
from tests.support.waiting import wait_until


def test_a_login_signs_in_and_out_and_its_cookie_never_opens_the_api(
    visitor: Visitor, door: Api
) -> None:
    assert visitor.role() is None
    _, *attributes = visitor.sign_in("night_shift").headers["set-cookie"].split("; ")
    assert set(attributes) == {"HttpOnly", "Path=/", "SameSite=lax", "Secure"}
    assert visitor.role() == "night_shift"
    assert visitor.ask("/v1/me").status_code == 401
    assert PASSWORD not in door.log
    assert visitor.cookies[COOKIE] not in door.log
    visitor.sign_in("lookers")
    assert visitor.role() == "lookers"
    visitor.ask("/sign-out", {})
    assert visitor.role() is None


@pytest.mark.parametrize(
    ("name", "password"),
    [
        ("night_shift", "wrong"),
        ("nobody", PASSWORD),
        ("none", PASSWORD),
        ("night_shift", ""),
        ("", PASSWORD),
        ("night_shift", "\0"),
        ("night_shift\0x", PASSWORD),
        ("n" * 64, PASSWORD),
        ("x user=night_shift", PASSWORD),
        ("night_shift", "x' user='trusted"),
        ("night_shift", "\\' password=''"),
    ],
)
def test_all_wrong_credentials_get_one_answer(visitor: Visitor, name: str, password: str) -> None:
    response = visitor.sign_in(name, password)
    assert (response.status_code, visitor.cookies.keys() - {"rdq-forms"}) == (403, set())
    assert "did not accept this name and password" in response.text


def test_logins_that_postgresql_accepts_may_still_be_refused_with_the_reason(
    visitor: Visitor, strict: Site
) -> None:
    strict.db.execute(f"create role outsider login password '{PASSWORD}'")
    assert "did not ask for a password" in visitor.sign_in("trusted").text
    assert "own login" in visitor.sign_in(strict.login).text
    assert "may not act as your role" in visitor.sign_in("outsider").text
    assert visitor.cookies.keys() == {"rdq-forms"}


def test_concurrent_guesses_are_throttled_and_do_not_lock_the_person_out(strict: Site) -> None:
    waiting = "select count(*) from pg_locks where not granted"
    # A new server, because its minute begins with the first attempt.
    with strict.serve("--trusted-proxy=127.0.0.1", "--pool-size=1") as api:
        guesser, person = Visitor(api), Visitor(api)
        assert {person.sign_in("lookers").status_code for _ in range(6)} == {303}
        with ThreadPoolExecutor(12) as threads, strict.db.transaction():
            strict.db.execute("lock pg_db_role_setting")  # stops new sessions as they begin
            guesses = [threads.submit(guesser.sign_in, "trusted") for _ in range(12)]
            wait_until(lambda: sum(guess.done() for guess in guesses) == 7)
            wait_until(lambda: strict.value(waiting) == MOST_AT_ONCE)
        assert sorted(guess.result().status_code for guess in guesses) == [403] * 5 + [429] * 7
        for _ in range(5):
            guesser.sign_in("lookers", "wrong")
        guesser.headers["x-forwarded-for"] += "f"  # in the same network
        assert guesser.sign_in("lookers").status_code == 429
        assert person.sign_in("lookers").status_code == 303
        wait_until(lambda: "RDQ_SERVER_SESSION_KEYS" in api.log)


def test_plain_http_asks_for_no_password_and_says_why(visitor: Visitor) -> None:
    visitor.headers["host"] = "localhost.example.com"
    for response in (visitor.ask("/sign-in"), visitor.sign_in("night_shift")):
        assert "HTTPS" in response.text
        assert 'type="password"' not in response.text
    visitor.headers["x-forwarded-proto"] = "https"
    assert 'type="password"' in visitor.ask("/sign-in").text


def test_no_other_host_of_the_domain_can_hand_somebody_a_form(visitor: Visitor) -> None:
    visitor.headers["x-forwarded-proto"] = "https"
    refused = visitor.sign_in("mallory", "wrong")
    assert 'value="mallory"' in refused.text
    visitor.cookies = {"rdq-forms": visitor.cookies["__Host-rdq-forms"]}
    assert "mallory" not in visitor.ask(refused.url.raw_path.decode()).text


def test_no_link_from_another_port_shows_a_form_that_it_may_have_set(visitor: Visitor) -> None:
    address = visitor.sign_in("mallory", "wrong").url.raw_path.decode()
    for site, is_shown in {"same-origin": True, "none": True, "same-site": False}.items():
        visitor.headers["sec-fetch-site"] = site
        assert ("mallory" in visitor.ask(address).text) == is_shown


@pytest.mark.parametrize("carried", [{}, {"kept": "W10="}])
def test_a_password_typed_as_the_name_is_gone_after_the_sign_in(
    visitor: Visitor, carried: dict[str, str]
) -> None:
    visitor.sign_in(PASSWORD, "", **carried)
    visitor.sign_in("night_shift", **carried)
    assert visitor.role() == "night_shift"
    assert PASSWORD not in repr(sent.kept(visitor.cookies[sent.COOKIE]))


def test_a_browser_that_drops_the_cookie_is_told_so(visitor: Visitor) -> None:
    address = visitor.sign_in("night_shift").headers["location"]
    visitor.cookies.clear()
    assert "did not keep the cookie" in visitor.ask(address).text


def test_strangers_with_many_addresses_do_not_lock_out_a_known_one(strict: Site) -> None:
    with strict.serve("--trusted-proxy=127.0.0.1") as api:
        person = Visitor(api)
        person.sign_in("lookers")
        wait_until(lambda: Visitor(api).sign_in("lookers", "wrong").status_code == 429)
        assert person.sign_in("lookers").status_code == 303
        wait_until(lambda: person.sign_in("lookers", "wrong").status_code == 429)
