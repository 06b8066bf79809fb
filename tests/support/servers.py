"""Real processes of ``rdq-server``, with a database, roles and tokens.

The fixtures `site` and `api` are shared by the tests of a module, so each test makes its own queue.
"""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

import httpx
import psycopg
import pytest
from psycopg.conninfo import make_conninfo
from psycopg.types.json import Jsonb

from tests.support.logs import whole_lines
from tests.support.waiting import LONGEST_SECONDS
from tools.template import clone, drop

PASSWORD = "only-for-tests"


class Site:
    """A database with rdq, and a NOINHERIT login for servers. `db` and `dsn` are a superuser's."""

    def __init__(self, dsn: str, folder: Path) -> None:
        self.dsn, self.folder = dsn, folder
        self.db: psycopg.Connection[Any] = psycopg.connect(dsn, autocommit=True)
        self.login = f"rdq_login_{uuid4().hex}"
        self.roles = [self.login]
        self.db.execute(f"create role {self.login} login noinherit password '{PASSWORD}'")
        self.value("select rdq.grant_access(%s, 'server')", self.login)
        self.login_dsn = make_conninfo(dsn, user=self.login, password=PASSWORD)

    def reconnect(self) -> None:
        self.db.close()
        self.db = psycopg.connect(self.dsn, autocommit=True)

    def value(self, query: str, *arguments: object) -> Any:
        """Return the first value of a query."""
        return self.db.execute(query, arguments or None).fetchall()[0][0]

    def queue(self, **settings: object) -> str:
        """Create a queue with a new name."""
        name = f"q{uuid4().hex[:12]}"
        self.value("select rdq.create_queue(%s, %s)", name, Jsonb(settings))
        return name

    def role(self, *capabilities: str, queues: Sequence[str] = ("*",)) -> str:
        """Create a role that the server may act as. It can also log in, with `PASSWORD`."""
        name = f"rdq_role_{uuid4().hex}"
        self.db.execute(f"create role {name} login password '{PASSWORD}' role {self.login}")
        self.roles.append(name)
        for capability in capabilities:
            self.grant(name, capability, queues)
        return name

    def grant(self, role: str, capability: str, queues: Sequence[str] = ("*",)) -> None:
        """Give a role a capability."""
        self.value("select rdq.grant_access(%s, %s, %s)", role, capability, list(queues))

    def token(self, role: str, actor: str = "tester") -> str:
        """Create a token for a role."""
        return str(self.value("select rdq.create_token(%s, %s)", role, actor))

    @contextmanager
    def serve(
        self,
        *options: str,
        dsn: str | None = None,
        env: Mapping[str, str] | None = None,
        python: str = sys.executable,
    ) -> Iterator["Api"]:
        """Run a server for the block. It does no upkeep, unless ``--upkeep`` is given."""
        with ExitStack() as stack:
            api = Api(self, options, {"RDQ_DSN": dsn or self.login_dsn, **(env or {})}, stack)
            api.python = python
            api.start()
            yield api


class Api:
    """A process of the server. `url` has no ``/v1``."""

    python = sys.executable

    def __init__(
        self, site: Site, options: Sequence[str], env: Mapping[str, str], stack: ExitStack
    ) -> None:
        self.site, self._options, self._env, self._stack = site, options, env, stack
        self._clients = ExitStack()
        self.url = "http://127.0.0.1:0"
        self._log = site.folder / f"{uuid4().hex}.log"

    def start(self) -> None:
        """Start it; after `kill` or `stop`, on the same port again."""
        usual = ["--no-upkeep", "--listen", self.url.rpartition("//")[2]]
        usual += ["--statement-timeout", "15"]  # a busy machine may need more than the default
        with self._log.open("a") as log:
            self.process = subprocess.Popen(
                [self.python, "-m", "rdq_server", *usual, *self._options],
                env={**os.environ, **self._env},
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )
        self._stack.enter_context(self.process)
        self._stack.callback(self.process.kill)
        self._stack.push(self._clients)
        assert self.process.stdout
        self.url = self.process.stdout.readline().strip().rpartition(" ")[2]
        assert self.url, self.log

    def kill(self) -> None:
        """End it with SIGKILL."""
        self.process.kill()
        self.process.wait()

    def stop(self) -> int:
        """End it with SIGTERM, and return its exit status."""
        self.process.terminate()
        return self.process.wait(LONGEST_SECONDS)

    def forget(self) -> None:
        """Close its clients, and empty its log."""
        self._clients.close()
        self._log.write_text("")

    @property
    def log(self) -> str:
        """What it has logged so far."""
        return whole_lines(self._log)

    def client(
        self, *capabilities: str, queues: Sequence[str] = ("*",), token: str | None = None
    ) -> httpx.Client:
        """Return a client with `token`, or that of a new role with `capabilities`, or none."""
        if capabilities:
            token = self.site.token(self.site.role(*capabilities, queues=queues))
        path = self.url.removeprefix("unix:") if self.url.startswith("unix:") else None
        client = httpx.Client(
            base_url="http://localhost" if path else self.url,
            headers={"Authorization": f"Bearer {token}"} if token else {},
            transport=httpx.HTTPTransport(uds=path, verify=False),
            timeout=LONGEST_SECONDS,
            trust_env=False,
        )
        self._clients.callback(client.close)
        return client

    def connect(self) -> socket.socket:
        """Open a bare connection, for what no decent client would send."""
        url = httpx.URL(self.url)
        connection = socket.create_connection((url.host, url.port or 80), LONGEST_SECONDS)
        return self._clients.enter_context(connection)

    def metric(self, name: str) -> float:
        """Return a metric without labels."""
        with self.client() as client:
            return float(client.get("/metrics").text.split(f"\n{name} ")[1].split()[0])


def problem(response: httpx.Response, status: int) -> dict[str, Any]:
    """Check that a response is a problem with this status, and return its body."""
    assert response.status_code == status, response.text
    assert response.headers["content-type"] == "application/problem+json"
    body: dict[str, Any] = response.json()
    assert (body["status"], body["type"]) == (status, f"urn:rdq:error:{body['code']}")
    return body


@pytest.fixture(scope="module")
def site(
    server: psycopg.Connection[Any], server_dsn: str, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Site]:
    """A database for the module."""
    name = f"rdq_test_{uuid4().hex}"
    clone(server, name)
    made = Site(make_conninfo(server_dsn, dbname=name), tmp_path_factory.mktemp("site"))
    yield made
    made.db.close()
    drop(server, name)
    server.execute(f"drop role if exists {', '.join(made.roles)}")


@pytest.fixture(scope="module")
def api(site: Site) -> Iterator[Api]:
    """A server for the module."""
    with site.serve() as running:
        yield running
