"""A disk that can really be full: a tmpfs of our own."""

import shutil
import subprocess
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Final

from proof.chaos.faults import hold, wait_for

_BYTES: Final = 4 << 30  # it takes only the memory that its files need


class Disk:
    """Mounts itself on an empty folder, if this user may."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.is_mounted = self._mount(f"size={_BYTES},mode=700")

    def unmount(self) -> None:
        if self.is_mounted:
            subprocess.run(["umount", "--lazy", self._folder], check=True)
            self.is_mounted = False

    def fill(self, random: Random, log: Path) -> None:
        """Be full until the server's log, which is on another disk, says so, and a while longer."""

        def shrink() -> bool:
            return self._mount(f"remount,size={shutil.disk_usage(self._folder).used + (1 << 20)}")

        def is_noticed() -> bool:
            with suppress(OSError), ballast.open("ab", buffering=0) as file:
                while True:
                    file.write(bytes(65536))
            return b"No space left on device" in log.read_bytes()[logged:]

        assert self.is_mounted
        ballast, logged = self._folder / "ballast", log.stat().st_size
        wait_for("a smaller disk", shrink)
        try:
            wait_for("a write that fails", is_noticed)
            hold(random)
        finally:
            ballast.unlink(missing_ok=True)
            wait_for("a larger disk", lambda: self._mount(f"remount,size={_BYTES}"))

    def _mount(self, options: str) -> bool:
        command = ["mount", "-t", "tmpfs", "-o", options, "rdq-chaos", str(self._folder)]
        with suppress(FileNotFoundError):
            return subprocess.run(command, capture_output=True).returncode == 0
        return False
