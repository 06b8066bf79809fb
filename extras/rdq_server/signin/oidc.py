"""OpenID Connect: the authorization code flow (Core 3.1) with PKCE (RFC 7636).

No token is kept. The provider's keys are fetched at each sign-in, so their rotation needs no care.
"""

import base64
import hashlib
import hmac
import logging
import secrets
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final
from urllib.parse import quote

import aiohttp
import msgspec
from joserfc import jwt
from joserfc.errors import JoseError
from joserfc.jwk import KeySet
from joserfc.jws import JWSRegistry
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from yarl import URL

from rdq_runner.callbacks.handshakes import tls_context
from rdq_runner.text.logs import log
from rdq_server.core.database import Person
from rdq_server.http.problems import Problem
from rdq_server.settings import Settings
from rdq_server.signin import origins
from rdq_server.signin.cookies import Cookie
from rdq_server.signin.groups import for_log, log_refusal, role_for

FLOW_SECONDS: Final = 600
DISCOVERY_SECONDS: Final = 300
CLOCK_SKEW_SECONDS: Final = 60
TIMEOUT: Final = aiohttp.ClientTimeout(total=10)
_TLS: Final = tls_context()
# Only signatures by a private key count. Providers add header fields of their own.
_SIGNATURES: Final = JWSRegistry(
    algorithms=[f"{kind}{bits}" for kind in ("RS", "PS", "ES") for bits in (256, 384, 512)],
    strict_check_header=False,
)


class Flow(msgspec.Struct):
    """What the browser keeps while the person is at the provider."""

    state: str
    nonce: str
    verifier: str
    redirect_uri: str
    next: str
    ends_at: float


class _Discovery(msgspec.Struct):
    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str | None = None


class _Tokens(msgspec.Struct):
    id_token: str
    access_token: str | None = None


class _Refusal(msgspec.Struct):
    error: str | None = None
    error_description: str | None = None


class Provider:
    """The identity provider of a console."""

    def __init__(self, settings: Settings, keys: Sequence[str]) -> None:
        self._settings = settings
        self._issuer, self._client = settings.oidc_issuer or "", settings.oidc_client_id or ""
        if not _is_secure(self._issuer):
            raise ValueError("--oidc-issuer must be an address that begins with https://")
        self.cookie = Cookie("rdq-oidc", Flow, keys)
        self._discovered: tuple[float, _Discovery] | None = None

    async def begin(self, redirect_uri: str, next_page: str) -> Response:
        """Send the browser to the provider. Use a link: form-action would stop a form here."""
        state, nonce, verifier = (secrets.token_urlsafe(32) for _ in range(3))
        challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest())
        address = URL((await self._discovery()).authorization_endpoint).update_query(
            response_type="code",
            client_id=self._client,
            redirect_uri=redirect_uri,
            scope=self._settings.oidc_scope,
            state=state,
            nonce=nonce,
            code_challenge=challenge.decode().rstrip("="),
            code_challenge_method="S256",
        )
        response = RedirectResponse(str(address), 303)
        flow = Flow(state, nonce, verifier, redirect_uri, next_page, time.time() + FLOW_SECONDS)
        self.cookie.write(response, flow, FLOW_SECONDS)
        return response

    async def finish(self, request: Request) -> tuple[Person, str]:
        """Return who has come back from the provider, and the page that they wanted."""
        flow, query = self.cookie.read(request), request.query_params
        if not (
            flow
            and time.time() < flow.ends_at
            and hmac.compare_digest(query.get("state", "").encode(), flow.state.encode())
        ):
            log_refusal("the browser has no cookie of this sign-in, or it has expired")
            hint = "Try again. The browser must accept cookies."
            raise Problem(403, "this sign-in did not begin here, or has taken too long", hint)
        if "code" not in query:
            said = _said([query.get("error", ""), query.get("error_description", "")])
            raise _failure(403, "did not sign you in", said)
        discovery = await self._discovery()
        tokens = await self._redeem(discovery.token_endpoint, query["code"], flow)
        keys = await _fetch(discovery.jwks_uri, dict)
        try:
            claims = self._claims(tokens.id_token, keys, flow.nonce)
        except (JoseError, ValueError, LookupError, TypeError) as error:
            raise _failure(403, "sent an ID token that is not valid", str(error)) from None
        info = {}
        if _claim(claims, self._settings.oidc_groups_claim) is None:
            with suppress(Problem):  # it is logged, and the person is refused for lack of groups
                info = await _user_info(discovery, tokens, claims["sub"])
        return self._person(claims, info), flow.next

    async def _discovery(self) -> _Discovery:
        if self._discovered is None or time.monotonic() > self._discovered[0]:
            address = f"{self._issuer.rstrip('/')}/.well-known/openid-configuration"
            found = await _fetch(address, _Discovery)
            if found.issuer != self._issuer:
                raise _failure(502, "is not the one of --oidc-issuer", f"it is {found.issuer}")
            needed = found.authorization_endpoint, found.token_endpoint, found.jwks_uri
            if not all(map(_is_secure, needed)):
                raise _failure(502, "has an address without TLS", str(found))
            self._discovered = (time.monotonic() + DISCOVERY_SECONDS, found)
        return self._discovered[1]

    async def _redeem(self, address: str, code: str, flow: Flow) -> _Tokens:
        headers = {}
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": flow.redirect_uri,
            "code_verifier": flow.verifier,
        }
        hidden = [code, flow.verifier]
        if secret := self._settings.oidc_client_secret:
            pair = f"{quote(self._client, safe='')}:{quote(secret, safe='')}"  # RFC 6749, 2.3.1
            credentials = base64.b64encode(pair.encode()).decode()
            headers["authorization"] = f"Basic {credentials}"
            hidden += [credentials, secret, quote(secret, safe="")]
        else:
            form["client_id"] = self._client
        return await _fetch(address, _Tokens, "POST", hidden, data=form, headers=headers)

    def _claims(self, token: str, keys: Any, nonce: str) -> dict[str, Any]:
        claims = jwt.decode(token, KeySet.import_key_set(keys), registry=_SIGNATURES).claims
        jwt.JWTClaimsRegistry(
            leeway=CLOCK_SKEW_SECONDS,
            iss={"essential": True, "value": self._issuer},
            aud={"essential": True, "value": self._client},
            azp={
                "essential": claims.get("aud") not in (self._client, [self._client]),
                "value": self._client,
            },
            nonce={"essential": True, "value": nonce},
            sub={"essential": True},
            exp={"essential": True},
            iat={"essential": True},
        ).validate(claims)
        return claims

    def _person(self, claims: dict[str, Any], info: dict[str, Any]) -> Person:
        """Return who it is, from the claims of the ID token and, if it was asked, of UserInfo."""
        path = self._settings.oidc_groups_claim
        actor = _actor(info if "email" in info else {**info, **claims})
        seen = {"claims": for_log(_names(claims)), "userinfo": for_log(_names(info)) or None}
        if (named := _claim(info or claims, path)) is not None:
            groups = named if isinstance(named, list) else [named]
            return Person(role_for(groups, self._settings.group_roles, actor, **seen), actor)
        reason = f"there is no claim {path}"
        hint = "Check --oidc-groups-claim, --oidc-scope, and what the provider is set to send."
        if _claim(claims, f"_claim_names.{path}") or claims.get("hasgroups"):
            reason = "the provider has left out the groups, as Entra ID does above 200 (overage)"
            hint = "Have it send only the groups assigned to the application, or use app roles."
        log_refusal(reason, actor=actor, hint=hint, **seen)
        detail = "the identity provider did not name your groups"
        raise Problem(403, detail, "The log of the server says more.")


def _actor(claims: Mapping[str, Any]) -> str:
    if claims.get("email") and claims.get("email_verified") is True:
        return str(claims["email"])
    # People may choose these names themselves, so the audit gets the provider's id first.
    name = claims.get("preferred_username") or claims.get("email")
    return f"{claims['sub']} ({name!s:.100})" if name else str(claims["sub"])


def _claim(claims: object, path: str) -> Any:
    """Follow a path with dots. A name that has dots itself, as a URL does, counts first."""
    if not isinstance(claims, dict):
        return None
    if path in claims:
        return claims[path]
    inner = (name for name in claims if path.startswith(f"{name}."))
    found = (_claim(claims[name], path[len(name) + 1 :]) for name in inner)
    return next((value for value in found if value is not None), None)


def _names(claims: Mapping[str, Any], levels: int = 3) -> Iterator[str]:
    """Yield the paths that `_claim` would find."""
    for name, value in claims.items():
        if isinstance(value, dict) and value and levels > 1:
            yield from (f"{name}.{inner}" for inner in _names(value, levels - 1))
        else:
            yield name


async def _user_info(discovery: _Discovery, tokens: _Tokens, subject: str) -> dict[str, Any]:
    """Return the claims of the UserInfo endpoint (Core 5.3), or none if there is no such thing."""
    address, token = discovery.userinfo_endpoint, tokens.access_token
    if not (address and token):
        return {}
    if not _is_secure(address):
        raise _failure(502, "has an address without TLS", address)
    headers = {"authorization": f"Bearer {token}", "accept": "application/json"}
    info = await _fetch(address, dict[str, Any], "GET", [token], headers=headers)
    if info.get("sub") != subject:
        raise _failure(403, "sent the UserInfo of somebody else", "sub is not that of the ID token")
    return info


async def _fetch[Answer](
    address: str,
    kind: type[Answer],
    method: str = "GET",
    hidden: Sequence[str] = (),
    **request: Any,
) -> Answer:
    """Return an answer in JSON. `hidden` are the request's secrets, which a refusal may quote."""
    try:
        async with (
            aiohttp.ClientSession(timeout=TIMEOUT, trust_env=True) as client,
            client.request(method, address, allow_redirects=False, ssl=_TLS, **request) as answer,
        ):
            body = await answer.read()
        if answer.status == 200:
            return msgspec.json.decode(body, type=kind)
    except (aiohttp.ClientError, TimeoutError, ValueError, msgspec.DecodeError) as error:
        raise _failure(502, "gave no usable answer", f"{address}: {type(error).__name__}") from None
    # The token endpoint explains in its body (RFC 6749, 5.2), UserInfo in a header (RFC 6750, 3).
    texts = [f"{address}: HTTP {answer.status}", answer.headers.get("www-authenticate", "")]
    with suppress(ValueError, msgspec.DecodeError):
        texts += msgspec.structs.astuple(msgspec.json.decode(body, type=_Refusal))
    raise _failure(502, "refused a request", _said(texts, hidden))


def _said(texts: Iterable[str], hidden: Sequence[str] = ()) -> str:
    said = ": ".join(filter(None, texts))
    for secret in filter(None, hidden):
        said = said.replace(secret, "[hidden]")
    return said[:1000]


def _failure(status: int, what: str, reason: str) -> Problem:
    log(logging.WARNING, f"the identity provider {what}", reason=reason)
    return Problem(status, f"the identity provider {what}", "The log of the server says more.")


def _is_secure(address: str) -> bool:
    url = URL(address)
    return origins.is_secure(url.scheme, url.host)
