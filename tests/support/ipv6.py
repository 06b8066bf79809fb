"""Makes a test independent of whether its machine has IPv6."""

import errno
import os
import socket
from typing import Any

import pytest


def pretend_ipv6(monkeypatch: pytest.MonkeyPatch, *, is_there: bool) -> None:
    """Let a bind to an IPv6 address do nothing, or fail as on a machine without one."""
    bind = socket.socket.bind

    def pretend(self: socket.socket, address: Any) -> None:
        if self.family != socket.AF_INET6:
            bind(self, address)
        elif not is_there:
            raise OSError(errno.EADDRNOTAVAIL, os.strerror(errno.EADDRNOTAVAIL))

    monkeypatch.setattr(socket.socket, "bind", pretend)
