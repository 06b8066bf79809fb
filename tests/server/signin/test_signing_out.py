"""Signing out ends a session wherever its cookie has been copied to."""

import hashlib
import re
import time

from itsdangerous import URLSafeSerializer
from psycopg.conninfo import make_conninfo

from tests.server.signin.visitors import COOKIE, KEY, Visitor, session
from tests.support.servers import Api, Site

KEYS = {"RDQ_SERVER_SESSION_KEYS": KEY}


def holding(api: Api, cookie: str) -> Visitor:
    visitor = Visitor(api)
    visitor.cookies[COOKIE] = cookie
    visitor.headers["sec-fetch-user"] = "?1"
    return visitor


def test_every_copy_ends_on_every_server_and_other_sessions_go_on(door: Api, strict: Site) -> None:
    (person := Visitor(door)).sign_in("lookers")
    (elsewhere := Visitor(door)).sign_in("lookers")
    older = person.cookies[COOKIE]
    renewed = holding(door, older)
    assert renewed.role() == "lookers"
    assert renewed.cookies[COOKIE] != older
    assert person.ask("/sign-out", {}).status_code == 303
    with strict.serve(env=KEYS) as started_later:
        for api in (door, started_later):
            for cookie in (older, renewed.cookies[COOKIE]):
                answer = holding(api, cookie).ask("/runs")
                assert (answer.status_code, answer.headers.get("set-cookie")) == (303, None)
            assert holding(api, elsewhere.cookies[COOKIE]).role() == "lookers"
    person.sign_in("lookers")
    assert person.role() == "lookers"


def test_a_cookie_of_the_first_release_counts_until_its_owner_signs_out(door: Api) -> None:
    role_id, now = door.site.value("select 'lookers'::regrole::oid"), time.time()
    content = {"way": "password", "role": "lookers", "role_id": role_id, "actor": "lookers"}
    signer = URLSafeSerializer(KEY, "rdq-session", signer_kwargs={"digest_method": hashlib.sha256})
    cookie = signer.dumps({**content, "began_at": now, "used_at": now})
    person = holding(door, cookie)
    assert person.role() == "lookers"
    person.ask("/sign-out", {})
    assert holding(door, cookie).role() is None


def test_a_read_only_server_records_it_too(door: Api, strict: Site) -> None:
    cookie = session(strict, "lookers")
    with strict.serve("--read-only", env=KEYS) as api:
        holding(api, cookie).ask("/sign-out", {})
    assert holding(door, cookie).role() is None


def test_if_it_cannot_be_recorded_this_server_remembers_and_the_page_says_so(strict: Site) -> None:
    cookie = session(strict, "lookers")
    dsn = make_conninfo(strict.login_dsn, options="-c default_transaction_read_only=on")
    with strict.serve(dsn=dsn, env=KEYS) as api:
        (person := holding(api, cookie)).ask("/sign-out", {})
        shown = person.ask("/sign-in").text
        assert re.search('"notice warn"[^<]*a copy of your cookie may still work', shown)
        assert person.role() is None
        assert holding(api, cookie).role() is None
