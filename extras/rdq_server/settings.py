"""What the command and a mounted application can both be told."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class Settings:
    """The settings of a server. ``rdq-server`` takes them from options and the environment."""

    dsn: str | Callable[[], str] = field(repr=False)
    console: bool = True
    """Serve the web console."""
    upkeep: bool = True
    """Call ``rdq.tick``, unless the server or its database is read-only."""
    read_only: bool = False
    """Make every transaction read-only."""
    prefix: str = ""
    """The path under which a proxy publishes the server. A mount needs none."""
    pool_size: int = 10
    """The most connections for requests. Claims get half as many on top, and one more listens."""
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
    password_sign_in: bool | None = None
    """Let people sign in with a PostgreSQL login. By default, only if there is no other way."""
    group_roles: Mapping[str, str] = field(default_factory=dict)
    """The role for each group of the proxy or the identity provider. The first match counts."""
    proxy_user_header: str | None = None
    """The header in which a proxy names the person."""
    proxy_groups_header: str | None = None
    """The header with their groups. Without it, the name is the group."""
    proxy_secret: str | None = field(default=None, repr=False)
    """What the proxy sends in ``Rdq-Proxy-Secret``. Only a Unix socket can do without it."""
    oidc_issuer: str | None = None
    """The issuer of an OpenID Connect provider."""
    oidc_client_id: str | None = None
    """The id under which the provider knows the console."""
    oidc_client_secret: str | None = field(default=None, repr=False)
    """Its secret, unless it is a public client."""
    oidc_scope: str = "openid email profile"
    """The scopes to ask the provider for."""
    oidc_groups_claim: str = "groups"
    """The claim with the groups: its name, or a path such as ``realm_access.roles``."""
    identify: Callable[[Any], Awaitable[tuple[str, str] | None]] | None = None
    """Only for a mounted application: returns the role and the actor for a Starlette request."""
    proxy_groups_separator: str = ","
    """What stands between the groups in `proxy_groups_header`. authentik uses ``|``."""
