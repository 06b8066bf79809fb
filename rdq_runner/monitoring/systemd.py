"""Tells systemd what ``/healthz`` and ``/readyz`` would answer, by the protocol of sd_notify(3).

For systemd, the process is ready as soon as it is alive. If that depended on the database, a start
during an outage would time out, and systemd would restart the process again and again.
"""

import os
import socket
import threading
import time
from contextlib import suppress
from typing import Final

from rdq_runner.monitoring.health import Checks

NOTIFY_SECONDS: Final = 0.5


def keep_informed(checks: Checks) -> None:
    """Notify systemd until the process ends. This does nothing unless systemd has asked for it."""
    # The variable is removed, so that programs which handlers start do not speak for the service.
    if name := os.environ.pop("NOTIFY_SOCKET", None):
        address = f"\0{name[1:]}" if name.startswith("@") else name
        threading.Thread(
            target=_notify, args=[address, checks], name="rdq-systemd", daemon=True
        ).start()


def _notify(address: str, checks: Checks) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        while True:
            time.sleep(NOTIFY_SECONDS)
            status = ", ".join(checks.readiness_problems()) or "working"
            alive = "" if checks.liveness_problems() else "READY=1\nWATCHDOG=1\n"
            with suppress(OSError):  # the socket can be away while systemd itself is upgraded
                systemd.sendto(f"{alive}STATUS={status}".encode(), address)
