"""Which ways to sign in the settings allow. Settings that are unsafe or useless stop the start."""

from importlib.util import find_spec
from typing import Final

from rdq_runner.text.extras import install_command
from rdq_server.settings import Settings

SHORTEST_SECRET: Final = 32


def takes_passwords(settings: Settings) -> bool:
    """Tell whether PostgreSQL logins count. Beside single sign-on, they would be a back door."""
    if settings.password_sign_in is None:
        return not _has_another_way(settings)
    return settings.password_sign_in


def check(settings: Settings) -> None:
    """Raise a ValueError or an ImportError that says what to change."""
    secrets = [*settings.session_keys, *filter(None, [settings.proxy_secret])]
    if any(len(secret) < SHORTEST_SECRET for secret in secrets):
        raise ValueError(
            f"each session key and the proxy's secret need at least {SHORTEST_SECRET} characters:"
            " make one with openssl rand -hex 32"
        )
    if not (takes_passwords(settings) or _has_another_way(settings)):
        raise ValueError("nobody could sign in: set up a way to sign in, or give --no-console")
    if bool(settings.oidc_issuer) != bool(settings.oidc_client_id):
        raise ValueError("give both --oidc-issuer and --oidc-client-id, or neither")
    if (settings.oidc_issuer or settings.proxy_user_header) and not settings.group_roles:
        raise ValueError("nobody would have a role: give --group-role GROUP=ROLE")
    if any(not group or role in ("", "none") for group, role in settings.group_roles.items()):
        raise ValueError("--group-role takes GROUP=ROLE, with the name of a PostgreSQL role")
    if not settings.proxy_groups_separator:
        raise ValueError("--proxy-groups-separator is empty")
    if settings.oidc_issuer and not find_spec("joserfc"):
        raise ImportError(
            f"OpenID Connect needs an extra: run {install_command('oidc')},"
            " or take the extra mount-oidc if you mount the server"
        )


def _has_another_way(settings: Settings) -> bool:
    return bool(settings.oidc_issuer or settings.proxy_user_header or settings.identify)
