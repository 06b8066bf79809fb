"""The command ``rdq-server``. It loads without the extra, so that it can say what to install."""

import gc
import os
from functools import partial
from typing import Any

import click
import psycopg

import rdq_server
from rdq_admin.cli.repeats import Unambiguous
from rdq_admin.cli.typed import Seconds, Word
from rdq_admin.cli.version import version_option
from rdq_runner.database import conninfo
from rdq_runner.text import logs
from rdq_server.settings import Settings

_FILE = click.Path(exists=True, dir_okay=False)
_SECONDS = Seconds(0.1, 3600)

_option = partial(click.option, show_envvar=True, show_default=True)


@click.command(cls=Unambiguous, context_settings={"auto_envvar_prefix": "RDQ_SERVER"})
@_option("--dsn", envvar="RDQ_DSN", default="", help="Connection string or URI of the database.")
@_option(
    "--password-command",
    envvar="RDQ_PASSWORD_COMMAND",
    help="Shell command that prints the password of the database. It runs before each connect.",
)
@_option("--listen", default="127.0.0.1:8080", help="HOST:PORT or unix:PATH. Port 0 is a free one.")
@_option("--grpc-listen", help="Also serve gRPC, on HOST:PORT. It needs the extra grpc.")
@_option("--console/--no-console", default=Settings.console, help="Serve the web console.")
@_option(
    "--upkeep/--no-upkeep",
    default=Settings.upkeep,
    help="Call rdq.tick and count queues, unless read-only.",
)
@_option("--read-only", is_flag=True, help="Refuse every change.")
@_option("--prefix", default="", help="Path under which a proxy publishes the server, like /rdq.")
@_option("--tls-cert", type=_FILE, help="Serve TLS with this certificate chain (PEM).")
@_option("--tls-key", type=_FILE, help="The private key of the certificate (PEM).")
@_option(
    "--trusted-proxy",
    "trusted_proxies",
    multiple=True,
    help="Address or network whose X-Forwarded-For and X-Forwarded-Proto count. Repeatable.",
)
@_option(
    "--cors-origin",
    "cors_origins",
    multiple=True,
    help="Origin whose pages may call the API. Repeatable.",
)
@_option(
    "--password-sign-in/--no-password-sign-in",
    default=None,
    show_default="if there is no other way",
    help="Let people sign in with a PostgreSQL login.",
)
@_option("--proxy-user-header", help="Header in which a proxy names who has signed in.")
@_option("--proxy-groups-header", help="Header in which the proxy lists their groups.")
@_option(
    "--proxy-groups-separator",
    default=Settings.proxy_groups_separator,
    help="What stands between these groups. For authentik, give a vertical bar.",
)
@_option("--oidc-issuer", help="Let people sign in with this OpenID Connect provider.")
@_option("--oidc-client-id", help="The id under which the provider knows the console.")
@_option("--oidc-scope", default=Settings.oidc_scope, help="Scopes to ask the provider for.")
@_option(
    "--oidc-groups-claim",
    default=Settings.oidc_groups_claim,
    help="Claim with the groups: its name, or a path like realm_access.roles.",
)
@_option(
    "--group-role",
    "group_roles",
    metavar="GROUP=ROLE",
    multiple=True,
    callback=lambda _context, _option, pairs: dict(pair.rpartition("=")[::2] for pair in pairs),
    help="PostgreSQL role for the members of a group. Repeatable; the first match counts.",
)
@_option(
    "--pool-size",
    type=click.IntRange(1),
    default=Settings.pool_size,
    help="The most database connections for requests. Claims get half as many on top.",
)
@_option(
    "--max-waiting-claims",
    type=click.IntRange(1),
    default=Settings.max_waiting_claims,
    help="The most long polls that may wait with one token.",
)
@_option(
    "--statement-timeout",
    type=_SECONDS,
    default=Settings.statement_timeout,
    help="Seconds that a statement may take, and that a request may wait for a connection."
    " Starting or previewing a bulk action may take ten times as long.",
)
@_option(
    "--client-timeout",
    type=_SECONDS,
    default=Settings.client_timeout,
    help="Seconds that a client has to send its headers, to send its body, and to read the answer.",
)
@_option(
    "--log-format",
    envvar="RDQ_LOG_FORMAT",
    type=Word(["json", "text"]),
    default="json",
    help="JSON for machines, or text for people.",
)
@_option(
    "--log-level",
    envvar="RDQ_LOG_LEVEL",
    type=Word(["info", "warning", "error"]),
    default="info",
    help="With info, every request is logged.",
)
@version_option
def main(
    password_command: str | None,
    listen: str,
    grpc_listen: str | None,
    tls_cert: str | None,
    tls_key: str | None,
    trusted_proxies: tuple[str, ...],
    log_format: logs.LogFormat,
    log_level: logs.LogLevel,
    **settings: Any,
) -> None:
    """Serve rdq's REST API and web console.

    The login of --dsn needs the capability server. Callers need a token from rdq.create_token.

    The console's secrets come only from the environment: RDQ_SERVER_SESSION_KEYS,
    RDQ_SERVER_PROXY_SECRET and RDQ_SERVER_OIDC_CLIENT_SECRET.
    """
    if bool(tls_cert) != bool(tls_key):
        raise click.UsageError("give both --tls-cert and --tls-key, or neither")
    if password_command:
        settings["dsn"] = conninfo.with_password_from(password_command, settings["dsn"])
    settings["session_keys"] = os.environ.get("RDQ_SERVER_SESSION_KEYS", "").split()
    for name in ("proxy_secret", "oidc_client_secret"):
        settings[name] = os.environ.get(f"RDQ_SERVER_{name.upper()}", "").strip() or None
    if settings["proxy_user_header"] and not (settings["proxy_secret"] or listen[:5] == "unix:"):
        raise click.UsageError(
            "anybody could send the header of --proxy-user-header: listen on unix:PATH, or set"
            " RDQ_SERVER_PROXY_SECRET"
        )
    logs.configure(log_format, log_level)
    try:
        rdq_server.require("server")
        gc.disable()  # the imports make many objects, and hardly any garbage
        try:
            application = rdq_server.app(**settings)
            from rdq_server.http.serving import serve
        finally:
            gc.freeze()
            gc.enable()

        service, grpc = application.service, None
        if grpc_listen:
            rdq_server.require("grpc")
            os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # its lines would break a log in JSON
            os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")  # for --password-command
            from rdq_server.grpc.server import Server

            grpc = grpc_listen, Server(service, tls_cert, tls_key)
        serve(application, service, listen, tls_cert, tls_key, trusted_proxies, grpc=grpc)
    except (ImportError, ValueError, psycopg.ProgrammingError) as error:
        raise click.ClickException(str(error)) from error
    except OSError as error:
        addresses = f"{listen} and {grpc_listen}" if grpc_listen else listen
        raise click.ClickException(f"cannot serve on {addresses}: {error}") from error
