"""Finds out who has sent a request, and begins, renews and ends sessions."""

import asyncio
import hashlib
import logging
import secrets
import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, Literal

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from rdq_admin.operations import statements
from rdq_runner.text.logs import log
from rdq_server.core import errors
from rdq_server.core.database import Person, Row
from rdq_server.core.workers import Recent
from rdq_server.http.problems import Problem
from rdq_server.http.service import Service
from rdq_server.signin import proxy, ways
from rdq_server.signin.cookies import Cookie
from rdq_server.signin.passwords import Passwords

if TYPE_CHECKING:
    from rdq_server.signin.oidc import Provider

IDLE_SECONDS: Final = 30 * 60
LONGEST_SECONDS: Final = 8 * 3600
# PostgreSQL shows no trace of a `nologin` that was undone, so it must be seen while it lasts.
WATCH_SECONDS: Final = 2
MOST_MEMBERSHIPS: Final = 40  # a cookie has 4 kB
_CAN_LOG_IN: Final = "rolcanlogin and coalesce(rolvaliduntil > now(), true)"
# A membership that is revoked and granted again is a new row, with another xmin.
_MEMBERSHIP: Final = "concat_ws('/', m.roleid, m.member, m.xmin)"
_CURRENT_ROLE: Final = f"""
    select oid::bigint as id, rolname::text as name, {_CAN_LOG_IN} as can_log_in,
      extract(epoch from clock_timestamp())::float8 as checked_at
    from pg_catalog.pg_roles where rolname = current_user"""
# Those that give the role its rights, and those that let the server act as the role.
_MEMBERSHIPS: Final = f"""
    select {_MEMBERSHIP} as membership from pg_catalog.pg_auth_members m
    where pg_has_role(m.member, 'member')
      or pg_has_role(session_user, m.member, 'member')
        and pg_has_role(m.roleid, current_user, 'member')
    order by pg_has_role(m.member, 'member') limit {MOST_MEMBERSHIPS}"""
_HAS_ENDED: Final = f"""
    select
      rdq.session_has_ended(%(id)s, %(expires_at)s, %(role)s::oid, to_timestamp(%(checked_at)s))
      or exists (
        select from unnest(%(memberships)s::text[]) was
        join pg_catalog.pg_auth_members m
          on (m.roleid, m.member) = (split_part(was, '/', 1)::oid, split_part(was, '/', 2)::oid)
        group by m.roleid, m.member having every({_MEMBERSHIP} <> all (%(memberships)s::text[]))
      ) as has_ended"""
_LOCKED_OUT: Final = f"""
    select oid::bigint as id from pg_catalog.pg_roles
    where oid = any (%(ids)s::bigint[]::oid[]) and not ({_CAN_LOG_IN})"""

Way = Literal["password", "oidc"]


class Session(msgspec.Struct, frozen=True):
    """The content of the cookie. By `role_id`, a later role of the same name is another role.

    What is revoked never comes back to it: it ends if one of its `memberships` is granted again, or
    a capability that its role has lost after `checked_at`, its beginning by the database's clock.
    """

    way: Way
    role: str
    role_id: int
    actor: str
    began_at: float
    used_at: float
    checked_at: float | None = None
    memberships: tuple[str, ...] = ()

    def has_expired(self) -> bool:
        """Tell whether it has been idle for too long, or is too old."""
        return time.time() >= min(self.used_at + IDLE_SECONDS, self.began_at + LONGEST_SECONDS)

    def key(self) -> tuple[bytes, datetime]:
        """Return its id and its latest end. Every copy and renewal of the cookie has the same."""
        lasting = f"{self.role_id} {self.began_at.hex()} {self.actor}"
        expires_at = datetime.fromtimestamp(self.began_at + LONGEST_SECONDS, UTC)
        return hashlib.sha256(lasting.encode()).digest(), expires_at


class SignIn:
    """The sessions of one console."""

    def __init__(self, service: Service) -> None:
        self._database, self._settings = service.database, service.settings
        ways.check(self._settings)
        keys = self._settings.session_keys or [secrets.token_urlsafe(32)]
        self.cookie = Cookie("rdq-session", Session, keys)
        self._sign_outs = service.sign_outs
        self._ended_here: Recent[tuple[bytes, datetime], None] = Recent()  # and not recorded
        self._watched: Recent[tuple[bytes, datetime], Session] = Recent()
        service.other_works.append(self._watch)
        self._passwords = Passwords(service.database.connector)
        self.takes_passwords = ways.takes_passwords(self._settings)
        self.provider: Provider | None = None
        if self._settings.oidc_issuer:
            from rdq_server.signin import oidc  # needs an extra

            self.provider = oidc.Provider(self._settings, keys)

    async def who(self, request: Request) -> Person | None:
        """Return who is signed in. Each call asks the database whether that still counts."""
        if person := await self._vouched_for(request):
            await self._usable_role(person)
            return person
        session = self.cookie.read(request)
        if session is None or session.has_expired() or await self._has_ended(session):
            return None
        person = Person(session.role, session.actor)
        role = await self._role(person)
        if role is None or role["id"] != session.role_id or _is_locked_out(session, role):
            await self._end(session)  # or it would work again when the role is restored
            return None
        if not self._accepts(session):
            return None
        self._keep(request, session, renews=_is_by_hand(request))
        return person

    def renew(self, request: Request, response: Response) -> None:
        """Begin the idle time anew if the person, and not a script or a refresh, has asked."""
        if request.scope.get("rdq.renew"):
            session = request.scope["rdq.session"]
            self.cookie.write(response, msgspec.structs.replace(session, used_at=time.time()))

    async def with_password(self, request: Request, name: str, password: str) -> Person:
        """Check the password of a PostgreSQL login, and `begin` its session."""
        if not self.takes_passwords:
            raise Problem(403, "this console does not accept passwords")
        # This comes first, so that a database that is down is not taken for a wrong password.
        [server] = await self._database.rows(None, statements.IDENTITY)
        await self._passwords.verify(name, password, request.client.host if request.client else "")
        if name == server["role"]:
            hint = "It can act as everybody else. Sign in with a login of your own."
            raise Problem(403, "the server's own login cannot use the console", hint)
        return await self.begin(request, "password", Person(name, name))

    async def begin(self, request: Request, way: Way, person: Person) -> Person:
        """Begin a session for somebody who has proved who they are. `renew` sets its cookie."""
        role, now = await self._usable_role(person), time.time()
        log(logging.INFO, "signed in", way=way, role=person.role, actor=person.actor)
        if not self._settings.session_keys:
            hint = "Give every server the same RDQ_SERVER_SESSION_KEYS."
            log(logging.WARNING, "the session key is random, and ends with this process", hint=hint)
        rows = await self._database.rows(person, statements.Statement(_MEMBERSHIPS))
        memberships = tuple(row["membership"] for row in rows)
        session = Session(
            way, person.role, role["id"], person.actor, now, now, role["checked_at"], memberships
        )
        self._keep(request, session, renews=True)
        return person

    async def end(self, request: Request) -> bool:
        """End the session, with all copies of its cookie. Return whether all servers know that."""
        session = self.cookie.read(request)
        return session is None or await self._end(session)

    def _keep(self, request: Request, session: Session, renews: bool) -> None:
        request.scope.update({"rdq.session": session, "rdq.renew": renews})
        if session.way == "password":
            self._watched[session.key()] = msgspec.structs.replace(session, used_at=time.time())

    async def _watch(self) -> None:
        """End the sessions that this process has seen if their logins are locked out."""
        while True:
            await asyncio.sleep(WATCH_SECONDS)
            for key in [key for key, session in self._watched.items() if session.has_expired()]:
                del self._watched[key]
            if sessions := list(self._watched.values()):
                ids = [session.role_id for session in sessions]
                # In an outage nobody can change a role, and the other background work logs it.
                with suppress(errors.Error):
                    asking = statements.Statement(_LOCKED_OUT, {"ids": ids})
                    locked_out = {row["id"] for row in await self._database.rows(None, asking)}
                    for session in sessions:
                        if session.role_id in locked_out:
                            await self._end(session)

    async def _end(self, session: Session) -> bool:
        self._watched.pop(session.key(), None)
        key, expires_at = session.key()
        ending = statements.call("end_session", id=key, expires_at=expires_at)
        try:
            await self._sign_outs.run(None, ending)
        except errors.Error as error:
            self._ended_here[session.key()] = None
            event = "only this process knows of a sign-out"
            log(logging.WARNING, event, actor=session.actor, reason=error.detail)
            return False
        log(logging.INFO, "signed out", role=session.role, actor=session.actor)
        return True

    async def _has_ended(self, session: Session) -> bool:
        if (key := session.key()) in self._ended_here:
            return True
        values = {
            "id": key[0],
            "expires_at": key[1],
            "role": session.role_id,
            "checked_at": session.checked_at or session.began_at,
            "memberships": list(session.memberships),
        }
        [row] = await self._database.rows(None, statements.Statement(_HAS_ENDED, values))
        return bool(row["has_ended"])

    async def _vouched_for(self, request: Request) -> Person | None:
        if self._settings.identify and (named := await self._settings.identify(request)):
            return Person(*named)
        return proxy.named_by_proxy(request, self._settings)

    def _accepts(self, session: Session) -> bool:
        if session.way == "password":
            return self.takes_passwords
        return self.provider is not None and session.role in self._settings.group_roles.values()

    async def _usable_role(self, person: Person) -> Row:
        if role := await self._role(person):
            return role
        hint = "An administrator must grant this role to the login of rdq-server."
        raise Problem(403, f'the server may not act as your role "{person.role}"', hint)

    async def _role(self, person: Person) -> Row | None:
        try:
            roles = await self._database.rows(person, statements.Statement(_CURRENT_ROLE))
        except errors.Unauthenticated:
            return None
        return next((role for role in roles if role["name"] == person.role), None)


def _is_locked_out(session: Session, role: Row) -> bool:
    return session.way == "password" and not role["can_log_in"]


def _is_by_hand(request: Request) -> bool:
    """Safari never sends Sec-Fetch-User, so going to another page counts too."""
    headers = request.headers
    if request.method == "POST" or "sec-fetch-user" in headers:
        return True
    page = headers.get("referer", "").partition("://")[2]
    is_refresh = page == str(request.url).partition("://")[2]
    return headers.get("sec-fetch-mode") == "navigate" and not is_refresh
