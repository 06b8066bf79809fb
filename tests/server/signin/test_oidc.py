"""OpenID Connect against a provider that forges tokens. test_browser.py uses an honest one."""

import base64
import hashlib
import json
import shlex
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any, ClassVar

import httpx
import pytest
from joserfc import jwt
from joserfc.jwk import ECKey, OctKey
from joserfc.util import json_b64encode, urlsafe_b64encode

from tests.server.signin.visitors import COOKIE, Visitor
from tests.support.documents import blocks
from tests.support.servers import Api, Site
from tests.support.waiting import wait_until

KEY, OTHER_KEY = ECKey.generate_key(), ECKey.generate_key()
SECRET, ACCESS = "s" * 32, "secret-access-token"
Sign = Callable[[dict[str, Any]], str]


def signed(key: Any, **header: Any) -> Sign:
    return lambda claims: jwt.encode({"alg": "ES256", **header}, claims, key)


class Forger(BaseHTTPRequestHandler):
    """Gives `token` to whoever has the client's secret and the verifier of `challenge`."""

    url = token = challenge = ""
    info: ClassVar[dict[str, Any] | None] = None

    def do_GET(self) -> None:
        if self.path == "/userinfo":
            if self.info and self.headers["authorization"] == f"Bearer {ACCESS}":
                return self.answer(200, self.info)
            return self.answer(401, {"error": "invalid_token", "error_description": ACCESS})
        names = ("issuer", "authorization_endpoint", "token_endpoint", "jwks_uri")
        addresses = {**dict.fromkeys(names, self.url), "userinfo_endpoint": f"{self.url}/userinfo"}
        return self.answer(200, {**addresses, "keys": [KEY.as_dict(private=False)]})

    def do_POST(self) -> None:
        form = httpx.QueryParams(self.rfile.read(int(self.headers["content-length"])))
        proof = urlsafe_b64encode(hashlib.sha256(form["code_verifier"].encode()).digest())
        client = base64.b64decode(self.headers["authorization"].removeprefix("Basic "))
        is_right = (proof.decode(), client.decode()) == (self.challenge, f"rdq:{SECRET}")
        if is_right:
            return self.answer(200, {"id_token": self.token, "access_token": ACCESS})
        why = f"{form['code']} is not for {client.decode()}"
        return self.answer(400, {"error": "invalid_grant", "error_description": why})

    def answer(self, status: int, body: object) -> None:
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


@pytest.fixture(scope="module")
def door(strict: Site) -> Iterator[Api]:
    with HTTPServer(("127.0.0.1", 0), Forger) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        Forger.url = f"http://127.0.0.1:{server.server_port}"
        shown = blocks("docs/operate/security.md", "sh")[1].partition("rdq-server")[2]
        options = shown.replace("\\\n", "").replace("https://id.example.com", Forger.url)
        env = {"RDQ_SERVER_OIDC_CLIENT_SECRET": SECRET}
        with strict.serve(*shlex.split(options), env=env) as api:
            yield api
        server.shutdown()


def authorize(visitor: Visitor, sign: Sign | None = None, info: Any = None, **changes: Any) -> str:
    """Go to the provider, and return the address of the way back."""
    asked = httpx.URL(visitor.ask("/sign-in/oidc").headers["location"]).params
    assert asked["code_challenge_method"] == "S256"
    now = int(time.time())
    claims = {"iss": Forger.url, "aud": "rdq", "sub": "u17", "iat": now, "exp": now + 60}
    claims |= {"nonce": asked["nonce"], "groups": ["sre"], **changes}
    Forger.token = (sign or signed(KEY))({k: v for k, v in claims.items() if v is not None})
    Forger.challenge, Forger.info = asked["code_challenge"], info
    return f"{asked['redirect_uri']}?code=secret-code&state={asked['state']}"


def test_a_right_token_signs_in_once_and_an_unverified_address_is_not_the_actor(
    visitor: Visitor, door: Api
) -> None:
    visitor.ask(back := authorize(visitor, email="boss@shop.example"))
    assert visitor.role() == "night_shift"
    assert ">u17 (boss@shop.example)<" in visitor.ask("/runs").text
    assert visitor.ask(back).status_code == 403
    assert not any(secret in door.log for secret in (SECRET, Forger.token, "secret-code"))


FORGERIES: dict[str, dict[str, Any]] = {
    "another key": {"sign": signed(OTHER_KEY)},
    "its own key": {"sign": signed(OTHER_KEY, jwk=OTHER_KEY.as_dict(private=False))},
    "the client's secret": {"sign": signed(OctKey.import_key(SECRET), alg="HS256")},
    "unsigned": {
        "sign": lambda claims: b".".join(
            [*map(json_b64encode, [{"alg": "none"}, claims]), b""]
        ).decode()
    },
    "garbage": {"sign": lambda _: "a.b.c"},
    "expired": {"exp": 1_700_000_000},
    "early": {"nbf": 2**33},
    "for two clients": {"aud": ["rdq", "other"]},
    "similar groups": {"groups": ["SRE", "sre ", "sre-2", ["sre"], {"sre": 1}]},
    "a text that contains the group": {"groups": "not-sre"},
    **{f"another {name}": {name: "rdq2"} for name in ("iss", "aud", "azp", "nonce")},
    **{f"no {name}": {name: None} for name in ("iss", "aud", "nonce", "sub", "exp", "groups")},
}


@pytest.mark.parametrize("forgery", FORGERIES)
def test_a_wrong_token_is_refused(visitor: Visitor, forgery: str) -> None:
    assert visitor.ask(authorize(visitor, **FORGERIES[forgery])).status_code == 403
    assert COOKIE not in visitor.cookies


def test_a_code_is_of_no_use_in_another_browser(door: Api) -> None:
    first, second = Visitor(door), Visitor(door)
    own, stolen = authorize(second), authorize(first)
    assert "did not begin here" in Visitor(door).ask(stolen).text
    assert "did not begin here" in second.ask(stolen).text
    assert "refused a request" in second.ask(own).text  # the code is bound to the first's verifier
    assert second.role() is None
    assert "invalid_grant: [hidden] is not for rdq:[hidden]" in logged(door, "invalid_grant")


def logged(api: Api, text: str) -> str:
    """Return the last line of the log with a text. The log must have no secret."""
    wait_until(lambda: text in api.log)
    assert not any(secret in api.log for secret in (SECRET, ACCESS, Forger.token, "secret-code"))
    return [line for line in api.log.splitlines() if text in line][-1]


def test_groups_and_address_come_from_userinfo_if_the_token_has_no_groups(visitor: Visitor) -> None:
    info = {"sub": "u17", "groups": ["sre"], "email": "ada@shop.example", "email_verified": True}
    visitor.ask(authorize(visitor, info=info, groups=None))
    assert visitor.role() == "night_shift"
    assert ">ada@shop.example<" in visitor.ask("/runs").text


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        ({"info": {"sub": "u18", "groups": ["sre"]}}, "the UserInfo of somebody else"),
        ({"info": None}, "HTTP 401: invalid_token: [hidden]"),
        ({"info": {"sub": "u17"}, "_claim_names": {"groups": "src1"}}, "Entra ID"),
        ({"info": {"sub": "u17"}, "realm_access": {"roles": ["sre"]}}, '"realm_access.roles"'),
        ({"info": {"sub": "u17", "groups": ["sre"]}, "groups": ["sales"]}, '"groups": ["sales"]'),
    ],
    ids=["another subject", "no UserInfo", "overage", "another claim", "other groups"],
)
def test_the_log_says_why_somebody_is_refused(
    visitor: Visitor, door: Api, given: dict[str, Any], reason: str
) -> None:
    assert visitor.ask(authorize(visitor, **{"groups": None, **given})).status_code == 403
    assert logged(door, reason)


def test_the_log_has_the_providers_own_words(visitor: Visitor, door: Api) -> None:
    refusal = "error=access_denied&error_description=User+is+not+assigned"
    assert visitor.ask(authorize(visitor).replace("code=secret-code", refusal)).status_code == 403
    assert logged(door, "access_denied: User is not assigned")


@pytest.mark.parametrize(
    ("path", "claims"),
    [
        ("realm_access.roles", {"realm_access": {"roles": ["sre"]}}),
        ("access.rdq.shop.roles", {"access": {"rdq": {}, "rdq.shop": {"roles": ["sre"]}}}),
        ("https://shop.example/groups", {"https://shop.example/groups": ["sre"]}),
    ],
)
@pytest.mark.usefixtures("door")
def test_the_claim_can_be_nested_and_its_names_can_have_dots(
    strict: Site, path: str, claims: dict[str, Any]
) -> None:
    options = f"--oidc-issuer={Forger.url} --oidc-client-id=rdq --group-role=sre=night_shift"
    env = {"RDQ_SERVER_OIDC_CLIENT_SECRET": SECRET}
    with strict.serve(*options.split(), f"--oidc-groups-claim={path}", env=env) as api:
        (visitor := Visitor(api)).ask(authorize(visitor, groups=None, **claims))
        assert visitor.role() == "night_shift"
