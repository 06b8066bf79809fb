"""What the server says about itself, and about the caller."""

from typing import Any, Literal

from msgspec import Struct
from prometheus_client import generate_latest
from starlette.responses import Response

from rdq_admin.operations import statements
from rdq_server.api.calls import PREFIX, Call
from rdq_server.api.contract import route
from rdq_server.api.openapi import document
from rdq_server.core.shapes import shaped
from rdq_server.http.problems import Problem


class Health(Struct):
    """All is well."""

    status: Literal["ok"]


class Access(Struct):
    """A capability, and the globs of the queues in which it holds."""

    capability: str
    queues: list[str]


class Me(Struct):
    """The role that a token acts as, and the actor that the audit records for it."""

    role: str
    actor: str
    read_only: bool
    access: list[Access]


@route("GET", "/me", {200: Me})
async def me(call: Call) -> Me:
    """Show who you are, and what you may do."""
    [identity], access = await call.run(statements.IDENTITY, statements.query("my_access"))
    return shaped(Me, identity, access=[shaped(Access, row) for row in access])


@route("GET", "/healthz", {200: Health}, errors=[503], public=True)
async def healthz(call: Call) -> Health:
    """Check that the process answers, also during an outage of its database.

    It fails when the database has refused the server's login for 30 seconds.
    """
    if lockout := call.service.database.connector.lockout:
        hint = "Correct the connection string, or restart the server if its secret has changed."
        raise Problem(503, f"the server cannot connect: {lockout}", hint, code="not_ready")
    return Health("ok")


@route("GET", "/readyz", {200: Health}, errors=[503], public=True)
async def readyz(call: Call) -> Health:
    """Check that the database answers, has rdq, and lets the server look up tokens."""
    if call.service.wakeups.stopping.is_set():
        raise Problem(503, "the server is shutting down", code="not_ready")
    await call.service.database.check()
    return Health("ok")


@route("GET", "/metrics", {200: {"text/plain": str}}, public=True)
async def metrics(call: Call) -> Response:
    """Get the metrics of this process, for Prometheus.

    They say nothing about queues: `rdq-runner exporter` does that.
    """
    return Response(generate_latest(call.service.registry), media_type="text/plain; version=0.0.4")


@route("GET", "/openapi.json", {200: dict[str, Any]}, public=True)
async def openapi(call: Call) -> dict[str, Any]:
    """Get the description of this API in OpenAPI 3.1."""
    return document() | {"servers": [{"url": call.url("").removesuffix(PREFIX) or "/"}]}
