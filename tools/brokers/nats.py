"""A private NATS server with JetStream, on loopback."""

import json
import secrets
import shutil
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Self

from tools.postgres import ServerError

PROGRAM = Path(__file__).parents[2] / "build" / "nats" / "bin" / "nats-server"
LONGEST_SECONDS = 120.0
# The user `limited` may not publish below this subject, nor listen to acknowledgements.
FORBIDDEN = "forbidden"
# The account maps MAPPED.A.B to A.B.
MAPPED = "mapped"


class NATS:
    """A server whose data and address last across restarts. Use it in a `with`.

    :raises ServerError: build/ has no nats-server, or it did not start.
    """

    def __init__(self) -> None:
        if not PROGRAM.exists():
            raise ServerError("there is no nats-server in build/: `make nats` puts one there")
        self.port = -1  # the server chooses
        self.password = secrets.token_hex(12)

    @property
    def url(self) -> str:
        return f"nats://rdq:{self.password}@127.0.0.1:{self.port}"

    def __enter__(self) -> Self:
        self.folder = Path(tempfile.mkdtemp(prefix="rdq-nats-"))
        # It ends its process group when its standard input ends: also if we are killed.
        self._heir = subprocess.Popen(
            ["sh", "-c", "read -r _; kill -KILL 0"], stdin=subprocess.PIPE, process_group=0
        )
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._heir.communicate()
        self._server.wait()
        shutil.rmtree(self.folder, ignore_errors=True)

    def start(self) -> None:
        """Start the server, and wait until it has recovered its streams."""
        limits = {"publish": {"deny": [f"{FORBIDDEN}.>"]}, "subscribe": {"deny": ["$JS.ACK.>"]}}
        users = [
            {"user": "rdq", "password": self.password},
            {"user": "limited", "password": self.password, "permissions": limits},
        ]
        settings = {
            "host": "127.0.0.1",
            "port": self.port,
            "jetstream": {"store_dir": str(self.folder)},
            "mappings": {f"{MAPPED}.>": ">"},
            "authorization": {"users": users},
        }
        config, log = self.folder / "nats.conf", self.folder / "log"
        config.write_text(json.dumps(settings, indent=1))
        with log.open("w") as output:
            self._server = subprocess.Popen(
                [PROGRAM, "-c", config],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=self._heir.pid,
            )
        deadline = time.monotonic() + LONGEST_SECONDS
        while "Server is ready" not in (text := log.read_text(errors="replace")):
            if self._server.poll() is not None or time.monotonic() > deadline:
                raise ServerError(f"NATS did not start:\n{text[-2000:]}")
            time.sleep(0.02)
        self.port = int(text.partition("client connections on 127.0.0.1:")[2].split()[0])

    def stop(self) -> None:
        """Shut the server down, as a service manager does."""
        self._server.terminate()
        self._server.wait(LONGEST_SECONDS)

    def restart(self) -> None:
        self.stop()
        self.start()
