"""Turns the response to a callback into the outcome of the attempt.

The status and headers decide; errors while the body is read change nothing. If there is no status,
the outcome depends on whether the request was sent, because only then can the receiver have acted.

After a stale connection, the request is sent a second time. The first may have had its effect, so
the attempt is AMBIGUOUS if the second gets no answer either.
"""

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from typing import Final, Literal, cast

from rdq_runner.callbacks.handshakes import is_refusal_page
from rdq_runner.tasks.outcomes import ErrorClass, Failure, Outcome, Success
from rdq_runner.text import responses, storable
from rdq_runner.text.storable import Json

Verdict = Literal["SUCCEEDED"] | ErrorClass
TroubleKind = Literal[
    "connect",
    "connect_timeout",
    "dns",
    "garbled",
    "lost",
    "proxy",
    "refused",
    "shutdown",
    "timeout",
    "tls",
    "url",
]

# The IETF draft "The Idempotency-Key HTTP Header Field", "Error Scenarios": a receiver answers 409
# while an earlier request with the key is running, and the client repeats the request unchanged.
_STILL_RUNNING: Final = 409

MISDIRECTED: Final = 421
"""Speaks of the connection, so a new one may serve the request (RFC 9110, section 15.5.20)."""

# Any other gRPC status is PERMANENT. UNAVAILABLE may come from a server that died in its handler.
_GRPC: Final[dict[str, Verdict]] = {
    "OK": "SUCCEEDED",
    **dict.fromkeys(("ABORTED", "RESOURCE_EXHAUSTED"), "TRANSIENT"),
    **dict.fromkeys(("CANCELLED", "DATA_LOSS", "DEADLINE_EXCEEDED"), "AMBIGUOUS"),
    **dict.fromkeys(("INTERNAL", "UNAVAILABLE", "UNKNOWN"), "AMBIGUOUS"),
}
# With a pushback these speak of the service and not of one task, as 403, 429 and 503 do.
_THROTTLES: Final = ("PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "UNAVAILABLE")
# Servers have only words to tell a request above their size limit from a quota that is used up.
_TOO_LARGE: Final = re.compile(
    "received message larger than max"  # C++, Python, Go and Node.js
    "|gRPC message exceeds maximum size"  # Java
    "|received message exceeds the maximum configured message size",  # .NET
    re.IGNORECASE,
)


@dataclass(frozen=True, slots=True)
class Rule:
    """What a status, such as ``409``, ``4xx`` or ``NOT_FOUND``, means for one endpoint."""

    status: str
    verdict: Verdict


@dataclass(frozen=True, slots=True)
class Trouble:
    """Why a request got no status.

    :param kind: becomes part of the error type: ``connect`` gives ``http.connect``.
    """

    kind: TroubleKind
    message: str
    error_class: ErrorClass


class NotSent(Exception):
    """The receiver has certainly not read the request, for a reason that may pass."""

    def __init__(self, kind: TroubleKind, message: str) -> None:
        super().__init__(message)
        self.trouble = Trouble(kind, message, "TRANSIENT")


@dataclass(slots=True)
class Exchange:
    """One request and its response; it is filled in while the request is under way.

    :param protocol: begins the error type.
    :param seconds: the duration.
    :param address: the address that the request was sent to, or that was tried last.
    :param refused: why the runner does not allow an address of the host.
    :param sent: whether any part of the request was sent.
    :param fields: all values of each response header, by name in lower case.
    :param has_certificate: whether the runner has a client certificate for the host.
    :param timeout: the seconds after which an HTTP request is given up.
    :param reused: whether the connection has carried a request before.
    :param stale: the attempt's first request, if that met a stale connection.
    """

    protocol: Literal["http", "grpc"] = "http"
    seconds: float = 0.0
    address: str | None = None
    refused: str | None = None
    sent: bool = False
    status: int | None = None
    reason: str = ""
    fields: dict[str, list[str]] = field(default_factory=dict)
    body: bytes = b""
    body_ended: bool = False
    has_certificate: bool = False
    timeout: float = math.inf
    reused: bool = False
    stale: "Exchange | None" = None

    @property
    def may_have_arrived(self) -> bool:
        """Whether the receiver may have got a request of this attempt."""
        return self.sent or self.stale is not None

    def start_over(self) -> None:
        """Put the request aside as `stale`, and make room for a second one."""
        self.stale = replace(self)
        self.address = self.status = None
        self.sent = self.reused = self.body_ended = False
        self.reason, self.fields, self.body = "", {}, b""


@dataclass(frozen=True, slots=True)
class GrpcStatus:
    """How a gRPC call has ended.

    :param code: a name such as ``NOT_FOUND``.
    :param pushback: the milliseconds to wait. If they are negative, the server wants no retry.
    :param made_up: the code is not the method's answer, which was lost, but that of a library.
    """

    code: str
    message: str = ""
    pushback: float | None = None
    made_up: bool = False


def rules(documents: Iterable[Mapping[str, str]]) -> tuple[Rule, ...]:
    """Read the rules of an endpoint, which ``rdq.set_endpoint`` has validated."""
    return tuple(
        Rule(str(document["status"]), cast(Verdict, document["class"])) for document in documents
    )


def verdict(status: int, rules: Sequence[Rule] = (), *, in_doubt: bool = False) -> Verdict | None:
    """Return what a status means for this endpoint; None for a failure that the database classes.

    The first matching rule decides.

    :param in_doubt: an earlier request of the task may still be running at the receiver.
    """
    for rule in rules:
        if fnmatchcase(str(status), rule.status.replace("x", "?")):
            return rule.verdict
    if in_doubt and status == _STILL_RUNNING:
        return "TRANSIENT"
    return "SUCCEEDED" if 200 <= status < 300 else None


def outcome(
    exchange: Exchange,
    trouble: Trouble | None,
    rules: Sequence[Rule],
    *,
    in_doubt: bool = False,
) -> Outcome:
    """Return the outcome of the attempt.

    :param trouble: why there is no status; it is ignored if there is one.
    :param in_doubt: as for `verdict`.
    """
    if is_refusal := _refuses_certificate(exchange, rules):
        why = f"the receiver refused the client certificate with HTTP {exchange.status}"
        trouble = Trouble("tls", why, "TRANSIENT")
    if exchange.status is None or is_refusal:
        assert trouble, "an exchange without an answer broke off"
        return Failure(
            type=f"{exchange.protocol}.{trouble.kind}",
            message=storable.text(trouble.message),
            detail=_detail(exchange),
            error_class="AMBIGUOUS" if exchange.stale else trouble.error_class,
        )
    means = verdict(exchange.status, rules, in_doubt=in_doubt or exchange.stale is not None)
    if means == "SUCCEEDED":
        return Success()
    if exchange.reused and exchange.status == MISDIRECTED:
        means = means or "TRANSIENT"
    return Failure(
        type=f"http.{exchange.status}",
        message=storable.text(f"HTTP {exchange.status} {exchange.reason}".rstrip()),
        detail=_detail(exchange),
        error_class=means,
        chains=[[responses.detail(exchange.status, exchange.fields, None, False)]],
        # The answer to a second request does not say what became of the first.
        raised=None if means or exchange.stale else [[{"status": exchange.status}]],
        is_answer=True,
    )


def grpc_outcome(exchange: Exchange, status: GrpcStatus, rules: Sequence[Rule]) -> Outcome:
    """Return the outcome of a gRPC call that was sent; the first matching rule decides."""
    if status.made_up:
        # The method may have done its work, so neither the code nor a rule for it says otherwise.
        rules = ()
        if _GRPC.get(status.code) != "AMBIGUOUS":
            status = replace(status, code="INTERNAL")
    means, wait = _GRPC.get(status.code, "PERMANENT"), None
    if status.code == "RESOURCE_EXHAUSTED" and _TOO_LARGE.search(status.message):
        means = "PERMANENT"
    if status.pushback is not None and means != "SUCCEEDED":
        if status.pushback < 0:
            means = "PERMANENT"
        else:
            wait = status.pushback / 1000
            # As with a 4xx and Retry-After, a refusal that names a wait is not final.
            if means == "PERMANENT" or (status.code in _THROTTLES and not status.made_up):
                means = "TRANSIENT"
    means = next((rule.verdict for rule in rules if rule.status == status.code), means)
    if means == "SUCCEEDED":
        return Success()
    # The server's message may quote the payload, so it goes where the body of a response goes.
    body = responses.text(status.message)
    return Failure(
        type=f"grpc.{status.code}",
        message=f"gRPC {status.code}",
        detail={**_detail(exchange), "status": status.code, "body": body},
        error_class=means,
        retry_after=wait,
        hold_lane=bool(wait) and status.code in _THROTTLES,
    )


def _refuses_certificate(exchange: Exchange, rules: Sequence[Rule]) -> bool:
    """Whether a response speaks of the runner's certificate, and no rule says what it means."""
    if exchange.status is None or not exchange.has_certificate:
        return False
    return is_refusal_page(exchange.status, exchange.body) and not verdict(exchange.status, rules)


def _detail(exchange: Exchange) -> dict[str, Json]:
    detail: dict[str, Json] = {"seconds": round(exchange.seconds, 3), "sent": exchange.sent}
    if exchange.stale:
        detail |= {"sent": True, "resent": exchange.sent, "address": exchange.stale.address}
    if exchange.stale or exchange.reused:
        detail["reused"] = True
    if exchange.address:
        detail["address"] = exchange.address
    if exchange.status is not None:
        detail |= responses.detail(
            exchange.status,
            exchange.fields,
            exchange.body,
            exchange.body_ended,
            with_challenge=True,
        )
    return detail
