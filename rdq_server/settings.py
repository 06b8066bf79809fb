"""What the command and a mounted application can both be told."""

from collections.abc import Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Settings:
    """The settings of a server. Each is also an option of ``rdq-server``."""

    dsn: str = field(repr=False)
    console: bool = True
    """Serve the web console."""
    upkeep: bool = True
    """Call ``rdq.tick``, unless the server or its database is read-only."""
    read_only: bool = False
    """Make every transaction read-only."""
    prefix: str = ""
    """The path under which a proxy publishes the server. A mount needs none."""
    pool_size: int = 10
    """The most connections for requests. One more listens for notifications."""
    max_waiting_claims: int = 2000
    """The most long polls that may wait with one token."""
    statement_timeout: float = 5.0
    """Seconds that a statement may take, and that a request may wait for a connection."""
    client_timeout: float = 30.0
    """Seconds that a client has to send its headers, to send its body, and to read the answer."""
    cors_origins: Sequence[str] = ()
    """Origins whose pages may call the API with a token."""
    session_keys: Sequence[str] = field(default=(), repr=False)
    """Secrets for the console's cookies. The first one signs, and all of them are accepted."""
