"""Finds out who has sent a request, and begins, renews and ends sessions."""

import logging
import secrets
import time
from typing import Final, Literal

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from rdq_runner.database import statements
from rdq_runner.text.logs import say
from rdq_server.database import Person, Row
from rdq_server.problems import Problem
from rdq_server.service import Service
from rdq_server.signin.cookies import Cookie
from rdq_server.signin.passwords import Passwords

IDLE_SECONDS: Final = 30 * 60
LONGEST_SECONDS: Final = 8 * 3600


class Session(msgspec.Struct, frozen=True):
    """The content of the cookie. By `role_id`, a later role of the same name is another role."""

    way: Literal["password", "oidc"]
    role: str
    role_id: int
    actor: str
    began_at: float
    used_at: float

    def has_expired(self) -> bool:
        """Tell whether it has been idle for too long, or is too old."""
        return time.time() >= min(self.used_at + IDLE_SECONDS, self.began_at + LONGEST_SECONDS)


class SignIn:
    """The sessions of one console."""

    def __init__(self, service: Service) -> None:
        self._database, self._settings = service.database, service.settings
        self.keys = self._settings.session_keys or [secrets.token_urlsafe(32)]
        self.cookie = Cookie("rdq-session", Session, self.keys)
        self._passwords = Passwords(service.database.parameters)

    async def who(self, request: Request) -> Person | None:
        """Return who is signed in. Each call asks the database whether the role still counts."""
        session = self.cookie.read(request)
        if session is None or session.has_expired():
            return None
        person = Person(session.role, session.actor)
        role = await self._role(person)
        if role is None or role["id"] != session.role_id or not self._still_counts(session, role):
            return None
        request.scope["rdq.session"] = session
        return person

    def renew(self, request: Request, response: Response) -> None:
        """Begin the idle time anew if the person, and not a script or a refresh, has asked."""
        if (session := request.scope.get("rdq.session")) and _is_by_hand(request):
            self.cookie.write(response, msgspec.structs.replace(session, used_at=time.time()))

    async def with_password(self, request: Request, name: str, password: str) -> Session:
        """Return a session for a PostgreSQL login, which `cookie` can write."""
        # This comes first also so that a database that is down is not taken for a wrong password.
        [server] = await self._database.rows(None, statements.IDENTITY)
        await self._passwords.verify(name, password, request.client.host if request.client else "")
        if name == server["role"]:
            hint = "It can act as everybody else. Sign in with a login of your own."
            raise Problem(403, "the server's own login cannot use the console", hint)
        return await self.begin("password", Person(name, name))

    async def begin(self, way: Literal["password", "oidc"], person: Person) -> Session:
        """Return a session for somebody who has just proved who they are."""
        role, now = await self._usable_role(person), time.time()
        say(logging.INFO, "signed in", way=way, role=person.role, actor=person.actor)
        if not self._settings.session_keys:
            hint = "Give every server the same RDQ_SERVER_SESSION_KEYS."
            say(logging.WARNING, "the session key is random, and ends with this process", hint=hint)
        return Session(way, person.role, role["id"], person.actor, now, now)

    def _still_counts(self, session: Session, role: Row) -> bool:
        return bool(role["can_log_in"])

    async def _usable_role(self, person: Person) -> Row:
        if role := await self._role(person):
            return role
        hint = "An administrator must grant this role to the login of rdq-server."
        raise Problem(403, f'the server may not act as your role "{person.role}"', hint)

    async def _role(self, person: Person) -> Row | None:
        try:
            roles = await self._database.rows(person, statements.CURRENT_ROLE)
        except Problem as problem:
            if problem.status == 401:
                return None
            raise
        return next((role for role in roles if role["name"] == person.role), None)


def _is_by_hand(request: Request) -> bool:
    """Safari never sends Sec-Fetch-User, so going to another page counts too."""
    headers = request.headers
    if request.method == "POST" or "sec-fetch-user" in headers:
        return True
    page = headers.get("referer", "").partition("://")[2]
    is_refresh = page == str(request.url).partition("://")[2]
    return headers.get("sec-fetch-mode") == "navigate" and not is_refresh
