"""``rdq-runner token``: the tokens with which clients of the server act as a role."""

import re
from typing import Final

import click

from rdq_admin.cli.command import command
from rdq_admin.cli.output.results import Output
from rdq_admin.cli.session import CommandSession
from rdq_admin.cli.typed import future
from rdq_admin.operations import queries
from rdq_admin.operations.parsing.times import Moment

COLUMNS: Final = ("id", "role", "last_used_at", "expires_at", "actor", "created_at", "note")


def _id(text: str) -> str:
    """Read the id from an id or a whole token, so that no secret is sent or printed."""
    if found := re.fullmatch(r"(?:rdq_)?([0-9a-f]{16})(?:_\w+)?", text.strip()):
        return found[1]
    raise click.BadParameter("this is neither a token nor its id; see 'rdq-runner token list'")


@click.group()
def token() -> None:
    """Create, list and revoke tokens for the server."""


@command(token, "create", changes=True, one_node=True)
@click.argument("role")
@click.option(
    "--for",
    "holder",
    metavar="ACTOR",
    help="Name that the audit records for its requests.  [default: the role and the id]",
)
@click.option("--expires-at", type=future, metavar="TIME", help="When it expires: 'in 90 days'.")
@click.option("--note", metavar="TEXT", help="What it is for.")
def _create(
    session: CommandSession,
    output: Output,
    role: str,
    holder: str | None,
    expires_at: Moment | None,
    note: str | None,
) -> None:
    """Create a token that acts as a role, and print it once.

    The login of the server must be a member of the role.

    \b
    Example:
      rdq-runner token create checkout --for 'web shop' --expires-at 90d
    """
    ends_at = session.resolve(expires_at)
    created = session.call("create_token", role=role, actor=holder, expires_at=ends_at, note=note)
    output.answer({"id": _id(created), "token": created}, session.now, created)
    click.echo("store the token now; it cannot be shown again", err=True)


@command(token, "list", needs="admin", one_node=True)
def _list(session: CommandSession, output: Output) -> None:
    """List the tokens, and when each was last used.

    \b
    Example:
      rdq-runner token list
    """
    output.table(session.rows(queries.TOKENS), COLUMNS, session.now)


@command(token, "revoke", changes=True, one_node=True)
@click.argument("token_id", type=_id)
def _revoke(session: CommandSession, output: Output, token_id: str) -> None:
    """Revoke a token, so that its next request is refused.

    \b
    Example:
      rdq-runner token revoke 0123456789abcdef
    """
    session.call("revoke_token", id=token_id)
    output.answer({"id": token_id}, session.now, f"token {token_id} is revoked")
