"""The ``rdq-server`` of a run over HTTP. It is a child process, because it is an optional extra."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from tempfile import TemporaryFile
from typing import NamedTuple

from rdq_admin.certify.network import LOOPBACK
from rdq_admin.certify.process import inherited
from rdq_admin.certify.scratch import worker_token


class Gateway(NamedTuple):
    """Where the server listens, and a token with which one may work in every queue."""

    port: int
    token: str


@contextmanager
def serving(dsn: str) -> Iterator[Gateway]:
    """Run a server on the scratch database for the block.

    :raises OSError: it did not start.
    """
    command = [sys.executable, "-m", "rdq_server", "--no-console", "--listen", f"{LOOPBACK}:0"]
    variables = {**inherited("RDQ_"), "RDQ_DSN": dsn}
    with (
        worker_token(dsn) as token,
        TemporaryFile("w+") as log,
        subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, stderr=log) as server,
    ):
        try:
            assert server.stdout
            if not (address := server.stdout.readline()):
                log.seek(0)
                raise OSError(f"rdq-server did not start. {log.read().strip()}")
            yield Gateway(int(address.rpartition(b":")[2]), token)
        finally:
            server.kill()
