"""Errors as gRPC clients see them: the status of each error of the core, and its details."""

from typing import Any, Final

from google.rpc import code_pb2, error_details_pb2, status_pb2
from grpc_status import rpc_status

from rdq_server.core import errors


class Cancelled(errors.Error):
    """The call ended unread, or in its stream. Only the log and the metrics see this."""


_CODES: Final = {
    Cancelled: "CANCELLED",
    errors.Invalid: "INVALID_ARGUMENT",
    errors.Unauthenticated: "UNAUTHENTICATED",
    errors.Forbidden: "PERMISSION_DENIED",
    errors.NotFound: "NOT_FOUND",
    errors.Conflict: "FAILED_PRECONDITION",
    errors.TooLarge: "INVALID_ARGUMENT",  # clients would repeat it after RESOURCE_EXHAUSTED
    errors.KeyReused: "ALREADY_EXISTS",
    errors.TooMany: "RESOURCE_EXHAUSTED",
    errors.Unavailable: "UNAVAILABLE",
}
# Clients take 8 KiB of trailers. The message is in them twice, once with percent-encoding.
_MOST_BYTES: Final = 1500
_TOKEN_HINT: Final = "Send a token from rdq.create_token in the metadata authorization: Bearer."


def status(error: errors.Error) -> Any:
    """Return the `grpc.Status` of an error, with a ``google.rpc.ErrorInfo``."""
    name = _CODES.get(type(error), "INTERNAL")
    hint = _TOKEN_HINT if isinstance(error, errors.Unauthenticated) else error.hint
    index = {} if error.index is None else {"index": str(error.index)}
    parts = [error.code, index and f"tasks[{error.index}]", error.detail]
    message = ": ".join(str(part) for part in parts if part) + (f". {hint}" if hint else "")
    result = status_pb2.Status(
        code=code_pb2.Code.Value(name),
        message=message.encode()[:_MOST_BYTES].decode(errors="ignore"),
    )
    reason = error.code.upper() or name
    result.details.add().Pack(
        error_details_pb2.ErrorInfo(reason=reason, domain="rdq", metadata=index)
    )
    return rpc_status.to_status(result)
