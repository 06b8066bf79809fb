"""What the detail of a failed attempt says: a service's answer, the blame, or who sent it."""

import re
from typing import Final

# The type is the same for all statuses. The messages of httpx, urllib, requests and aiohttp begin
# "Client error '422", "HTTP Error 422", "422 Client Error" and "422, message". A redacted message
# has its codes at the end: "<id> Client Error (422)".
_HTTP_ERRORS: Final = (".HTTPStatusError", ".HTTPError", ".ClientResponseError")
_STATUS: Final = re.compile(r"(?:[A-Za-z ']{0,20}|[^0-9]* \((?=[^()]*\)$))([345][0-9][0-9])\b")


def error_title(error_type: str | None, message: str | None) -> str:
    """Return the type of an error, with the status if it is one of an HTTP client."""
    status = (error_type or "").endswith(_HTTP_ERRORS) and _STATUS.match(message or "")
    return f"{error_type} {status[1]}" if status else error_type or "No error"


def answer(detail: object) -> str | None:
    """Return the status and the body in the detail of an attempt, if it has a body."""
    match detail:
        case {"status": int(status) | str(status), "body": str(body)} if body.strip():
            return f"{status}: {body.strip()}".replace("\r\n", "\n")
    return None


def blame(outcome: object, detail: object) -> str | None:
    """Return why rdq takes a task for the culprit of a crash, or for a suspect, if it does."""
    match outcome, detail:
        case "LEASE_EXPIRED", {"culprit": str(why)}:
            return f"It crashes its worker. {why}"
        case "LEASE_EXPIRED", {"suspect": str(why)}:
            return why
    return None


def is_resent(detail: object) -> bool:
    """Whether the request of a callback was sent twice in an attempt."""
    return isinstance(detail, dict) and detail.get("resent") is True


def exchange_fields(detail: object) -> dict[str, str]:
    """Return what a command that shows one task says of the request and answer of an attempt."""
    fields = {"answer": said} if (said := answer(detail)) else {}
    match detail:
        case {"headers": {"www-authenticate": str(challenge)}}:
            fields["www-authenticate"] = challenge
    if is_resent(detail):
        fields["resent"] = "the request was sent twice, because a reused connection was stale"
    return fields


def extra_attempt(detail: object) -> str | None:
    """Say that recovery has added an attempt, if it has."""
    match detail:
        case {"rdq_recovery": kind}:
            return "a probe of recovery" if kind == "probe" else "sent by recovery"
    return None
