"""One request to the API, as its handler sees it."""

import asyncio
from functools import cached_property
from typing import Final
from urllib.parse import quote

from starlette.requests import Request
from starlette.types import Receive, Scope

from rdq_server.core import memory
from rdq_server.core.client import Client
from rdq_server.http import bodies
from rdq_server.http.problems import Problem
from rdq_server.http.service import Service

PREFIX: Final = "/v1"


class Call(Client):
    """An HTTP request with a bearer token."""

    queues_hint = "GET /v1/queues lists yours."
    _departure: asyncio.Task[None] | None = None

    def __init__(self, service: Service, scope: Scope, receive: Receive) -> None:
        given = [value for name, value in scope["headers"] if name == b"authorization"]
        is_bearer = len(given) == 1 and given[0][:7].lower() == b"bearer "
        token = given[0][7:].decode("latin-1").strip() if is_bearer else ""
        super().__init__(service, token, (scope.get("client") or [""])[0])
        self.service, self.scope, self.receive = service, scope, receive

    @cached_property
    def request(self) -> Request:
        """Starlette's view of the request. Read the body with `body`, which has the limits."""
        return Request(self.scope, self.receive)

    @property
    def departure(self) -> asyncio.Task[None]:
        """Done when the client has left. Read the body first."""
        self._departure = self._departure or asyncio.create_task(bodies.departure(self.receive))
        return self._departure

    def close(self) -> None:
        """End the request, and name its token for the log."""
        self.scope["rdq.token_id"] = self.token_id
        if self._departure:
            self._departure.cancel()

    def has_large_body(self) -> bool:
        """Whether the body is, or may be, too large to be read from a stranger."""
        size = bodies.declared_size(self.scope)
        return size is None or size > memory.SMALL_BYTES

    async def body(self, limit: int = memory.MOST_BYTES) -> bytes:
        """Read the body, once. Before a large one, the token is checked."""
        if self.has_large_body():
            await self.verify()
        return await self.service.bodies.read(self.scope, self.receive, limit, self.token)

    def media_type(self, *accepted: str) -> str:
        """Return the Content-Type without parameters. If it is not accepted, raise a 415."""
        given = self.request.headers.get("content-type", "").partition(";")[0].strip().lower()
        if given not in accepted:
            hint = f"Send Content-Type: {' or '.join(accepted)}."
            raise Problem(415, "this route does not accept the Content-Type", hint)
        return given

    def url(self, path: str) -> str:
        """Return the path of a route for Location or Link, wherever the server is mounted."""
        return f"{quote(self.scope.get('root_path', '').rstrip('/'))}{PREFIX}{path}"
