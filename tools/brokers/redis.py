"""A private Redis on loopback, with a password."""

import secrets
import shutil
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Self

from tools.postgres import PORT_ATTEMPTS, ServerError, free_ports

LONGEST_SECONDS = 60.0


class Redis:
    """A server whose data and address last across restarts. Use it in a `with`.

    :raises ServerError: this machine has no redis-server, or it did not start.
    """

    def __init__(self) -> None:
        if not shutil.which("redis-server"):
            raise ServerError("there is no redis-server on PATH")
        self.password = secrets.token_hex(12)

    @property
    def url(self) -> str:
        return f"redis://:{self.password}@127.0.0.1:{self.port}/0"

    def __enter__(self) -> Self:
        for attempts_left in reversed(range(PORT_ATTEMPTS)):
            self.folder = Path(tempfile.mkdtemp(prefix="rdq-redis-"))
            [self.port] = free_ports(1)
            try:
                self.start()
                break
            except ServerError:  # another process may have taken the port
                self.__exit__()
                if not attempts_left:
                    raise
        return self

    def __exit__(self, *_: object) -> None:
        self._server.kill()
        self._server.wait()
        shutil.rmtree(self.folder, ignore_errors=True)

    def start(self) -> None:
        """Start the server, and wait until it has loaded its data."""
        log = self.folder / "log"
        settings = {"bind": "127.0.0.1", "port": self.port, "requirepass": self.password}
        settings |= {"appendonly": "yes", "appendfsync": "no", "save": ""}
        options = [word for name, value in settings.items() for word in (f"--{name}", str(value))]
        with log.open("w") as output:
            self._server = subprocess.Popen(
                ["redis-server", *options], cwd=self.folder, stdout=output, stderr=output
            )
        deadline = time.monotonic() + LONGEST_SECONDS
        while "Ready to accept connections" not in log.read_text():
            if self._server.poll() is not None or time.monotonic() > deadline:
                raise ServerError(f"Redis did not start:\n{log.read_text()}")
            time.sleep(0.02)

    def stop(self) -> None:
        """Shut the server down, as a service manager does."""
        self._server.terminate()
        self._server.wait(LONGEST_SECONDS)

    def restart(self) -> None:
        self.stop()
        self.start()
