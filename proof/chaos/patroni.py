"""Three PostgreSQL nodes under Patroni, with etcd and HAProxy, and the ways to lose their leader.

All of it listens on 127.0.0.1. Clients come through an HAProxy that asks Patroni who leads. What a
node says to etcd and to the other nodes goes through its link, a small HAProxy of its own. While a
link is stopped, it swallows everything, as a network that drops packets does.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from random import Random
from typing import Any, Final, Self

import psycopg

from proof.chaos.disk import Disk
from proof.chaos.faults import send
from proof.chaos.system import Fault, address
from rdq_runner.testing.private_server import unprivileged_user
from tools.postgres import free_ports, system_binaries

PATRONI: Final = Path(__file__).parents[2] / "build/patroni"
"""Where `make chaos` installs it, for the system's Python."""
TTL: Final = 20
"""Seconds until a silent leader loses its key. Patroni allows no less."""
PATIENCE_SECONDS: Final = 600
REJOIN_SECONDS: Final = 120
_HAPROXY: Final = "defaults\n timeout connect 10s\n timeout client 1d\n timeout server 1d\n"
_PROMOTION: Final = re.compile(r"^([\d.]+) LOG:  selected new timeline ID", re.MULTILINE)
_STREAMING: Final = (
    "select array_agg(application_name) from pg_stat_replication where state = 'streaming'"
)
# A cancelled commit is visible at once, and the repeated submit finds it.
_CANCEL_SUBMITS: Final = """
    select count(pg_cancel_backend(pid)) from pg_stat_activity
    where wait_event = 'SyncRep' and query ~ 'rdq[.](submit|hand_over)'
"""


def until[T](what: str, ask: Callable[[], T | None]) -> T:
    """Return the first true answer."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (answer := ask()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {PATIENCE_SECONDS} s for {what}")
        time.sleep(0.25)
    return answer


def _find(command: str) -> str:
    if not (path := shutil.which(command, path=f"{os.environ['PATH']}:/usr/sbin")):
        raise SystemExit(f"This needs {command} on PATH; see docs/about/proof.md.")
    return path


class Program:
    """A program that can be killed and started again. It runs in the folder of the cluster."""

    def __init__(self, home: Path, log: Path, command: str, *arguments: str) -> None:
        self.log, self._home, self._command = log, home, [_find(command), *arguments]
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self.log.open("a") as log:
            self._process = subprocess.Popen(
                self._command,
                cwd=self._home,
                # Variables such as PGHOST and PATRONI_* would override the configuration.
                env={"PATH": os.defpath, "HOME": str(self._home), "LANG": "C.UTF-8"}
                | {"PYTHONPATH": str(self._home / "packages")},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                **unprivileged_user(),
            )

    def freeze(self) -> list[int]:
        """Stop all its processes, also those that are born meanwhile, and return them."""
        frozen: list[int] = []
        while born := [each for each in self._processes() if each not in frozen]:
            send(signal.SIGSTOP, born)
            frozen += born
        return frozen

    def kill(self) -> None:
        send(signal.SIGKILL, self.freeze())
        if self._process:
            self._process.wait()
            self._process = None

    def _processes(self) -> list[int]:
        if not self._process:
            return []
        found = []
        for pid in (int(each.name) for each in Path("/proc").glob("[0-9]*")):
            with suppress(OSError):
                # Patroni gives PostgreSQL sessions of its own, but they write to our log.
                errors = Path(f"/proc/{pid}/fd/2")
                if os.getsid(pid) == self._process.pid or errors.samefile(self.log):
                    found.append(pid)
        return found


class Node:
    """Patroni, its PostgreSQL and its link."""

    def __init__(self, name: str, home: Path, logs: Path, ports: list[int]) -> None:
        self.name, self._home = name, home
        self.port, self.api, *self._linked = ports
        patroni = ("/usr/bin/python3", "-m", "patroni", f"{name}.yml")
        self.patroni = Program(home, logs / f"{name}.log", *patroni)
        self.link = Program(home, logs / f"{name}-link.log", "haproxy", "-f", f"{name}.cfg")
        (home / name).mkdir()
        self.disk, self.data = Disk(home / name), home / name / "data"

    def configure(self, etcd: int, shared: Mapping[str, object]) -> None:
        postgres, api, store = (f"127.0.0.1:{port}" for port in self._linked)
        (self._home / f"{self.name}.cfg").write_text(
            _HAPROXY
            + "".join(
                f"listen to{port}\n bind {near}\n server far 127.0.0.1:{port}\n"
                for near, port in {postgres: self.port, api: self.api, store: etcd}.items()
            )
        )
        login = {"username": "postgres"}
        settings = {
            "scope": "chaos",
            "name": self.name,
            "restapi": {"listen": f"127.0.0.1:{self.api}", "connect_address": api},
            "etcd3": {"hosts": [store], "use_proxies": True},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": shared, "initdb": [{"encoding": "UTF8"}, {"auth": "trust"}]},
            "postgresql": {
                "listen": f"127.0.0.1:{self.port}",
                "connect_address": postgres,
                "data_dir": str(self.data),
                "bin_dir": str(system_binaries()),
                "pgpass": f"{self._home / self.name}.pgpass",
                "authentication": {"superuser": login, "replication": login},
                "basebackup": {"checkpoint": "fast"},
                "remove_data_directory_on_rewind_failure": True,
                "parameters": {
                    "unix_socket_directories": "",
                    "log_line_prefix": "%n ",
                    # A standby's first try at a new leader fails, and commits wait for its second.
                    "wal_retrieve_retry_interval": "200ms",
                },
            },
        }
        (self._home / f"{self.name}.yml").write_text(json.dumps(settings))

    def ask(self, query: str) -> Any:
        """Return the value of a query; None if the server does not answer."""
        with (
            suppress(psycopg.OperationalError),
            psycopg.connect(address(self.port), connect_timeout=5, autocommit=True) as db,
        ):
            return db.execute(query).fetchall()[0][0]
        return None

    def is_primary(self) -> bool:
        return bool(self.ask("select not pg_is_in_recovery()"))

    def mend_link(self) -> None:
        """Start a new link, so that what the old one has swallowed is lost."""
        self.link.kill()
        self.link.start()

    def reboot(self) -> None:
        self.patroni.kill()
        self.mend_link()
        self.patroni.start()

    def rebuild(self) -> None:
        """Let Patroni copy the leader."""
        self.patroni.kill()
        shutil.rmtree(self.data, ignore_errors=True)
        self.reboot()


class Cluster:
    """The system under test. It leaves only its logs behind."""

    def __init__(self, logs: Path, *, synchronous: bool) -> None:
        self._logs, self._synchronous = logs.resolve(), synchronous
        self.port, self._etcd, self._peers, *self._ports = free_ports(18)
        self._nodes: list[Node] = []
        self.began: list[tuple[float, str]] = []
        """When each fault of the leader began, and its name."""
        self.cancelled = 0
        """How many submits were cancelled while they waited for the standby."""
        self.rebuilt = 0
        """How many nodes did not find their way back, and were copied anew."""
        self.faults: dict[str, Fault] = {
            "kill the leader": self._kill,
            "freeze the leader": self._freeze,
            "cut off the leader": self._cut,
            "switchover": self._switch_over,
            "kill postmaster": self._kill_postmaster,
        }

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            # Not beside the logs, where the user that PostgreSQL runs as may have no access.
            self._home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rdq-ha-")))
            self._logs.mkdir(parents=True)
            for n in range(3):
                node = Node(f"node{n + 1}", self._home, self._logs, self._ports[n::3])
                stack.callback(node.disk.unmount)
                self._nodes.append(node)
            if all(node.disk.is_mounted for node in self._nodes):
                self.faults["full disk"] = self._fill_disk
            if user := unprivileged_user():
                for folder in (self._home, *self._home.iterdir()):
                    os.chown(folder, user["user"], user["group"])
            for program in self._programs():
                stack.callback(program.kill)
                program.start()
            self.leader()
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        before = signal.signal(signal.SIGINT, signal.SIG_IGN)
        self._stack.close()
        signal.signal(signal.SIGINT, before)

    def _programs(self) -> list[Program]:
        home, logs = self._home, self._logs
        shared = {
            "ttl": TTL,
            "loop_wait": 2,
            "retry_timeout": (TTL - 2) // 2,
            "synchronous_mode": self._synchronous,
            "synchronous_mode_strict": self._synchronous,
            "maximum_lag_on_failover": 2**40,
            "postgresql": {
                "use_pg_rewind": True,
                "parameters": {"max_connections": 300, "wal_keep_size": 512},
            },
        }
        front = (
            f"{_HAPROXY} timeout check 5s\nlisten primary\n bind 127.0.0.1:{self.port}\n"
            " option httpchk GET /primary\n"
            " default-server inter 1s fall 3 rise 1 on-marked-down shutdown-sessions\n"
        )
        for node in self._nodes:
            node.configure(self._etcd, shared)
            front += f" server {node.name} 127.0.0.1:{node.port} check port {node.api}\n"
        (home / "front.cfg").write_text(front)
        clients, peers = f"http://127.0.0.1:{self._etcd}", f"http://127.0.0.1:{self._peers}"
        etcd = (
            f"--listen-client-urls={clients} --advertise-client-urls={clients}"
            f" --listen-peer-urls={peers} --initial-advertise-peer-urls={peers}"
            f" --initial-cluster=default={peers}"
        )
        # Copies, because the checkout may be out of reach for the user who runs them.
        shutil.copytree(PATRONI, home / "packages")
        store = str(shutil.copy(_find("etcd"), home))
        return [
            Program(home, logs / "etcd.log", store, *etcd.split()),
            Program(home, logs / "haproxy.log", "haproxy", "-f", "front.cfg"),
            *(program for node in self._nodes for program in (node.link, node.patroni)),
        ]

    def promotions(self) -> list[float]:
        """Return when each new timeline began, by the logs of the servers."""
        logs = "".join(node.patroni.log.read_text(errors="replace") for node in self._nodes)
        return sorted(map(float, _PROMOTION.findall(logs)))

    def leader(self) -> Node:
        """Wait until the cluster could lose its leader, and return that."""
        return self._whole()[0]

    def _whole(self) -> tuple[Node, Node]:
        """Wait until all three nodes are in their places; return the leader and a successor."""
        overdue = time.monotonic() + REJOIN_SECONDS

        def look() -> tuple[Node, Node] | None:
            nonlocal overdue
            for node in self._nodes:
                if not (streaming := node.ask(_STREAMING)):
                    continue
                role = "sync_standby" if self._synchronous else "replica"
                members = self._request(node, "cluster").get("members", [])
                named = {member["name"] for member in members if member["role"] == role}
                heirs = [n for n in self._nodes if n.name in named and n.name in streaming]
                strays = [n for n in self._nodes if n is not node and n.name not in streaming]
                if heirs and not strays:
                    return node, heirs[0]
                if heirs and time.monotonic() > overdue:
                    overdue += PATIENCE_SECONDS
                    self.rebuilt += 1
                    strays[0].rebuild()
            return None

        return until("a leader with two standbys", look)

    def _request(self, node: Node, path: str, body: object = None) -> Any:
        connection = HTTPConnection("127.0.0.1", node.api, timeout=60)
        with suppress(OSError, HTTPException, ValueError), closing(connection):
            method, text = ("POST", json.dumps(body)) if body else ("GET", None)
            connection.request(method, f"/{path}", text)
            return json.load(connection.getresponse())
        return {}

    def _strike(self, name: str, random: Random) -> Node:
        node = self.leader()
        if not self._synchronous:
            # On one machine standbys hardly lag, and nothing would be lost.
            node.link.freeze()
            time.sleep(random.uniform(0.5, 1.5))
        self.began.append((time.time(), name))
        return node

    def _is_replaced(self, node: Node) -> bool:
        return any(other.is_primary() for other in self._nodes if other is not node)

    def _kill(self, random: Random) -> None:
        node = self._strike("kill", random)
        node.patroni.kill()
        until("a promotion", lambda: self._is_replaced(node))
        node.reboot()

    def _freeze(self, random: Random) -> None:
        node = self._strike("freeze", random)
        frozen = node.patroni.freeze()
        until("a promotion", lambda: self._is_replaced(node))
        time.sleep(random.uniform(0, 3))
        if not self._synchronous:
            node.mend_link()
        send(signal.SIGCONT, frozen)

    def _cut(self, random: Random) -> None:
        node = self._strike("cut", random)
        node.link.freeze()

        def is_over() -> bool:
            self.cancelled += node.ask(_CANCEL_SUBMITS) or 0
            return self._is_replaced(node)

        until("a promotion", is_over)
        node.reboot()  # it has stepped down by now

    def _switch_over(self, _: Random) -> None:
        def attempt() -> bool:
            node, heir = self._whole()
            at = time.time()
            self._request(node, "switchover", {"leader": node.name, "candidate": heir.name})
            self._whole()
            if happened := any(promotion > at for promotion in self.promotions()):
                self.began.append((at, "switchover"))
            return happened

        until("a switchover", attempt)

    def _kill_postmaster(self, _: Random) -> None:
        def attempt() -> list[int]:
            with suppress(FileNotFoundError):  # Patroni is restarting it
                pids = (self.leader().data / "postmaster.pid").read_text().split()[:1]
                return send(signal.SIGKILL, map(int, pids))
            return []

        until("a postmaster to kill", attempt)

    def _fill_disk(self, random: Random) -> None:
        node = self.leader()
        node.disk.fill(random, node.patroni.log)
