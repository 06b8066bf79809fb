"""PostgreSQL for the tools and tests: the package's private server, and the system's binaries."""

import shutil
from pathlib import Path

from rdq_runner.database.private_server import (
    PORT_ATTEMPTS,
    Server,
    ServerError,
    embedded_binaries,
    free_ports,
    major_version,
)

__all__ = [
    "PORT_ATTEMPTS",
    "Server",
    "ServerError",
    "embedded_binaries",
    "free_ports",
    "major_version",
    "system_binaries",
]


def system_binaries(major: int | None = None) -> Path | None:
    """Find the system's server: of the major version, or else the newest."""
    folders = list(Path("/usr/lib/postgresql").glob("*/bin"))
    if initdb := shutil.which("initdb"):
        folders.append(Path(initdb).resolve().parent)
    found = {major_version(folder): folder for folder in folders if (folder / "initdb").exists()}
    return found.get(major or max(found, default=0))
