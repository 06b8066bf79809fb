"""rdq over HTTP: an ASGI application, and the command ``rdq-server`` that serves it.

The server decides nothing and keeps no state. It calls the functions of the schema ``rdq`` with the
role of whoever asks.
"""

from collections.abc import Callable
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from rdq_runner.text.extras import install_command

if TYPE_CHECKING:
    from rdq_server.application import Application

__all__ = ["app"]

_MOUNT = ("itsdangerous", "jinja2", "msgspec", "psycopg_pool", "starlette")
_EXTRAS = {
    "mount": _MOUNT,
    "server": ("httptools", *_MOUNT, "uvicorn"),
    "grpc": ("grpc", "grpc_health", "grpc_reflection", "grpc_status"),
}


def app(dsn: str | Callable[[], str] = "", **settings: Any) -> "Application":
    """Return the server as an ASGI application, which can be mounted under any prefix.

    It connects at its first request, unless a lifespan starts it earlier. A mounted application
    gets no lifespan: give its ``lifespan`` to the outer one, or await its ``aclose()`` at the end.

    If you have a lifespan of your own, put ``async with rdq.lifespan():`` into it. That starts the
    upkeep, and ends long polls and event streams at SIGTERM or SIGINT. If your ASGI server restarts
    processes without a signal, bound its wait for them (uvicorn: ``--timeout-graceful-shutdown``).

    A mounted server has no gRPC. It shares your event loop, so a blocking coroutine delays workers'
    heartbeats. Each process has its own connections and metrics, and ``/metrics`` is as public as
    your application. Limits on headers, connections and slow readers are your ASGI server's job.
    rdq still limits bodies, unless a middleware reads them first.

    :param dsn: the connection string of a login that has the capability ``server``. It may be a
        function that returns one, which is called in a thread before each connect.
    :param settings: the fields of `rdq_server.settings.Settings`.
    :raises ImportError: the extra ``mount`` is not installed.
    :raises psycopg.ProgrammingError: `dsn` is malformed.
    """
    require("mount")
    from rdq_server.application import Application
    from rdq_server.settings import Settings

    return Application(Settings(dsn, **settings))


def require(extra: str) -> None:
    """Raise an ImportError that says what to install, unless the packages of an extra are there."""
    if missing := [name for name in _EXTRAS[extra] if find_spec(name) is None]:
        raise ImportError(f"the server needs {', '.join(missing)}: run {install_command(extra)}")
