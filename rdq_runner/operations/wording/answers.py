"""What a service has answered to a failed attempt."""


def answer(detail: object) -> str | None:
    """Return the status and the body in the detail of an attempt, if it has a body."""
    match detail:
        case {"status": int(status) | str(status), "body": str(body)} if body.strip():
            return f"{status}: {body.strip()}".replace("\r\n", "\n")
    return None
