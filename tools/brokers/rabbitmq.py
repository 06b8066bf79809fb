"""A private RabbitMQ 4, of which every port is on loopback: AMQP, distribution and epmd."""

import os
import secrets
import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Self

from tools.postgres import PORT_ATTEMPTS, ServerError, free_ports

BUILD = Path(__file__).parents[2] / "build" / "rabbitmq" / "bin"
USER = "rdq"
LONGEST_SECONDS = 180.0
LOG_LINES = 20
# For every Erlang VM, also the helpers that the node starts. None may leave an epmd behind.
ERLANG_FLAGS = (
    "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}"
    " +S 2:2 +sbwt none +sbwtdcpu none +sbwtdio none"
)


def installation() -> tuple[Path, str] | None:
    """Find RabbitMQ 4 on PATH or in build/; return the folder of its scripts, and their PATH."""
    usual = os.environ.get("PATH", os.defpath)
    for path in (usual, f"{BUILD}{os.pathsep}{usual}"):
        if wrapper := shutil.which("rabbitmq-server", path=path):
            # A distribution's wrapper changes the folder and the user. The script is beside it.
            scripts = Path(wrapper).resolve().with_name("rabbitmq-server").resolve().parent
            if any(scripts.parent.glob("plugins/rabbit-4.*")):
                return scripts, f"{Path(wrapper).parent}{os.pathsep}{path}"
    return None


class RabbitMQ:
    """A node with one user, whose data and address last across restarts. Use it in a `with`.

    :param settings: more lines of rabbitmq.conf.
    :raises ServerError: this machine has no RabbitMQ 4, or it did not start.
    """

    def __init__(self, settings: str = "") -> None:
        self._settings = settings
        if (found := installation()) is None:
            raise ServerError("there is no RabbitMQ 4 on PATH: `make rabbitmq` puts one in build/")
        self._scripts, self._path = found
        self._node: subprocess.Popen[bytes] | None = None
        self._epmd: subprocess.Popen[bytes] | None = None
        self.password = secrets.token_hex(12)

    @property
    def url(self) -> str:
        return f"amqp://{USER}:{self.password}@127.0.0.1:{self.port}/%2F"

    def __enter__(self) -> Self:
        for attempts_left in reversed(range(PORT_ATTEMPTS)):
            try:
                self._create()
                self.start()
                break
            except BaseException as error:
                self.__exit__()
                # Another process may have taken a port since it was found free.
                if not (attempts_left and isinstance(error, ServerError)):
                    raise
        return self

    def __exit__(self, *_: object) -> None:
        self._heir.communicate()
        for process in filter(None, (self._node, self._epmd)):
            process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)

    def start(self) -> None:
        """Start the node, and wait until it accepts connections."""
        self._node = self._spawn(self._scripts / "rabbitmq-server")
        deadline = time.monotonic() + LONGEST_SECONDS
        while self._node.poll() is None and time.monotonic() < deadline:
            if "Server startup complete" in self.log.read_text(errors="replace"):
                return
            time.sleep(0.1)
        lines = self.log.read_text(errors="replace").splitlines()[-LOG_LINES:]
        raise ServerError("\n".join(["RabbitMQ did not start:", *lines]))

    def stop(self) -> None:
        """Shut the node down, as a service manager does."""
        if self._node:
            self._node.terminate()
            self._node.wait(LONGEST_SECONDS)
        self.log.write_text("")

    def restart(self) -> None:
        self.stop()
        self.start()

    def control(self, *arguments: str) -> str:
        """Run rabbitmqctl; return what it prints."""
        command = [str(self._scripts / "rabbitmqctl"), "--quiet", *arguments]
        return subprocess.check_output(command, env=self._variables, cwd=self.folder, text=True)

    def _create(self) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="rdq-rabbitmq-"))
        self.log = self.folder / "log"
        self.port, distribution, epmd = free_ports(3)
        (self.folder / "plugins").write_text("[].")
        (self.folder / "rabbitmq.conf").write_text(
            f"listeners.tcp.default = 127.0.0.1:{self.port}\n"
            "distribution.listener.interface = 127.0.0.1\n"
            f"default_user = {USER}\n"
            f"default_pass = '{self.password}'\n{self._settings}"
        )
        # Nothing is inherited: the user's RABBITMQ_* and ERL_* are about another node.
        self._variables = {
            "PATH": self._path,
            "HOME": str(self.folder),
            "LANG": "C.UTF-8",
            "ERL_AFLAGS": ERLANG_FLAGS,
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(epmd),
            "RABBITMQ_ADVANCED_CONFIG_FILE": str(self.folder / "advanced.config"),
            "RABBITMQ_CONF_ENV_FILE": str(self.folder / "rabbitmq-env.conf"),
            "RABBITMQ_CONFIG_FILE": str(self.folder / "rabbitmq.conf"),
            "RABBITMQ_CONFIG_FILES": str(self.folder / "conf.d"),
            "RABBITMQ_DIST_PORT": str(distribution),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(self.folder / "plugins"),
            "RABBITMQ_LOG_BASE": str(self.folder),
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_MNESIA_BASE": str(self.folder / "data"),
            "RABBITMQ_NODENAME": "rabbit@localhost",
            "RABBITMQ_SCHEDULER_BIND_TYPE": "u",
        }
        # It ends its process group when its standard input ends: also if we are killed.
        self._heir = subprocess.Popen(
            ["sh", "-c", "read -r _; kill -KILL 0"], stdin=subprocess.PIPE, process_group=0
        )
        self._epmd = self._spawn("epmd")
        while self._epmd.poll() is None and not _listens(epmd):
            time.sleep(0.02)

    def _spawn(self, program: Path | str) -> subprocess.Popen[bytes]:
        with self.log.open("a") as log:
            return subprocess.Popen(
                [program],
                cwd=self.folder,
                env=self._variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=self._heir.pid,
            )


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


if __name__ == "__main__":
    # For the Makefile, which installs one only if there is none.
    raise SystemExit(installation() is None)
