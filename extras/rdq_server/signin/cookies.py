"""Signed cookies. They hold all there is to a session, except that somebody has ended it."""

import hashlib
from collections.abc import Sequence

import msgspec
from itsdangerous import BadData, URLSafeSerializer
from starlette.requests import Request
from starlette.responses import Response


class Cookie[Content: msgspec.Struct]:
    """A cookie that its holder can read but not change. The first key signs, and all verify."""

    def __init__(self, name: str, kind: type[Content], keys: Sequence[str]) -> None:
        self._name, self._kind = f"__Host-{name}", kind
        self._serializer = URLSafeSerializer(
            keys[::-1], name, signer_kwargs={"digest_method": hashlib.sha256}
        )

    def read(self, request: Request) -> Content | None:
        """Return its content, if the request has it and the signature is right."""
        try:
            return msgspec.convert(self._serializer.loads(request.cookies[self._name]), self._kind)
        except KeyError, BadData, msgspec.ValidationError:
            return None

    def write(self, response: Response, content: Content, seconds: int | None = None) -> None:
        """Set it for some seconds, or until the browser is closed."""
        value = self._serializer.dumps(msgspec.to_builtins(content))
        response.set_cookie(self._name, value, seconds, secure=True, httponly=True, samesite="lax")

    def delete(self, response: Response) -> None:
        """Make the browser forget it."""
        response.delete_cookie(self._name, secure=True, httponly=True)
