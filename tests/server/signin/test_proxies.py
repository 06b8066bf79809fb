"""A proxy or a host application says who is there, and settings that would be unsafe."""

import asyncio
import shlex
import tempfile
from typing import Any

import httpx
import pytest
from click.testing import CliRunner
from starlette.applications import Starlette
from starlette.authentication import AuthCredentials, AuthenticationBackend, SimpleUser
from starlette.middleware.authentication import AuthenticationMiddleware
from starlette.requests import HTTPConnection

import rdq_server
from rdq_server.command import main
from tests.server.signin.visitors import COOKIE, KEY, PROXY_SECRET, Visitor, session
from tests.support.documents import blocks
from tests.support.servers import Api, Site

PAGE = "docs/operate/security.md"
ADA = {"user": "ada", "groups": "sre", "rdq-proxy-secret": PROXY_SECRET}


@pytest.mark.parametrize(
    ("headers", "role"),
    [
        ({"groups": "cn=developers, sre"}, "night_shift"),
        ({"groups": "cn=developers"}, "lookers"),
        ({"groups": "SRE,sre2,not-sre,night_shift,.*"}, None),
        ({"groups": "", "user": "sre"}, None),
        ({"groups": "dba"}, None),
        ({"user": ""}, None),
        ({"rdq-proxy-secret": PROXY_SECRET[1:]}, None),
        ({"rdq-proxy-secret": "", "x-forwarded-for": "unix"}, None),
    ],
)
def test_a_proxy_needs_its_secret_and_an_exact_group(
    visitor: Visitor, headers: dict[str, str], role: str | None
) -> None:
    visitor.headers |= ADA | headers
    assert visitor.role() == role
    assert visitor.ask("/v1/me").status_code == 401


def test_a_header_that_the_proxy_has_only_added_to_is_refused(door: Api) -> None:
    response = door.client().get("/", headers=[("user", "boss"), *ADA.items()])
    assert (response.status_code, "more than once" in response.text) == (403, True)


def test_a_unix_socket_needs_no_secret_and_passwords_are_then_off(strict: Site) -> None:
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        command = blocks(PAGE, "sh")[2].replace("\\\n", "").replace("/run/rdq", folder)
        with strict.serve(*shlex.split(command)[1:], env={"RDQ_SERVER_SESSION_KEYS": KEY}) as api:
            visitor = Visitor(api)
            assert "does not accept passwords" in visitor.sign_in("lookers").text
            visitor.cookies[COOKIE] = session(strict, "lookers")
            assert visitor.role() is None
            visitor.headers |= {"x-forwarded-email": "ada", "x-forwarded-groups": "sre"}
            assert visitor.role() == "night_shift"
            assert "Sign out" not in visitor.ask("/runs").text


def test_a_host_application_says_who_is_there(strict: Site) -> None:
    class Users(AuthenticationBackend):
        async def authenticate(self, conn: HTTPConnection) -> tuple[AuthCredentials, SimpleUser]:
            return AuthCredentials(conn.headers.getlist("scope")), SimpleUser("Ada Lovelace")

    app = Starlette()
    app.add_middleware(AuthenticationMiddleware, Users())
    names: dict[str, Any] = {"app": app, "dsn": strict.login_dsn}
    exec(blocks(PAGE, "python")[0], names)
    careless = rdq_server.app(
        strict.login_dsn, proxy_user_header="user", group_roles={"ada": "lookers"}
    )
    app.mount("/careless", careless)

    async def visit() -> None:
        client = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://shop")
        async with client, names["console"].lifespan(), careless.lifespan():
            assert (await client.get("/careless/", headers=ADA)).status_code == 303
            assert "in front of" in (await client.get("/rdq/", follow_redirects=True)).text
            client.headers["scope"] = "on-call"
            assert "Ada Lovelace" in (await client.get("/rdq/runs")).text
            assert (await client.get("/rdq/sign-in?next=/admin")).headers["location"] == "/rdq/"

    asyncio.run(visit())


def test_the_command_refuses_a_header_that_anybody_could_send() -> None:
    result = CliRunner().invoke(main, "--proxy-user-header User --trusted-proxy 127.0.0.1")
    assert (result.exit_code, "anybody could send" in result.output) == (2, True)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"session_keys": ["short"]}, "at least 32"),
        ({"session_keys": KEY}, "at least 32"),
        ({"proxy_secret": "short"}, "at least 32"),
        ({"password_sign_in": False}, "nobody could sign in"),
        ({"proxy_user_header": "User", "group_roles": {}}, "nobody would have a role"),
        ({"group_roles": {"sre": "none"}}, "GROUP=ROLE"),
        ({"group_roles": {"": "lookers"}}, "GROUP=ROLE"),
        ({"oidc_issuer": "https://id.example"}, "both"),
        ({"oidc_issuer": "http://id.example", "oidc_client_id": "rdq"}, "https"),
    ],
)
def test_unsafe_settings_stop_the_start(settings: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        rdq_server.app("", **{"group_roles": {"sre": "lookers"}, **settings})


def test_groups_can_be_separated_by_a_bar_as_authentik_does(strict: Site) -> None:
    options = (
        "--proxy-user-header=User --proxy-groups-header=Groups --proxy-groups-separator=|"
        " --group-role=sre=night_shift --group-role=cn=dev,ou=shop=lookers"
    )
    with strict.serve(*options.split(), env={"RDQ_SERVER_PROXY_SECRET": PROXY_SECRET}) as api:
        visitor = Visitor(api)
        for groups, role in {
            "a|sre": "night_shift",
            "cn=dev,ou=shop|a": "lookers",
            "a,sre": None,
        }.items():
            visitor.headers |= {"rdq-proxy-secret": PROXY_SECRET, "user": "ada", "groups": groups}
            assert visitor.role() == role
