"""Makes TLS contexts, and recognizes a client certificate that is refused after the handshake.

Under TLS 1.3 the client's handshake ends before the server has seen its certificate, so the request
is already on its way when the refusal arrives. And nginx completes every handshake, and refuses
with a response.
"""

import re
import ssl
from typing import Any, Final

# The alerts with which a server ends a handshake (RFC 8446, section 6.2), in OpenSSL's words.
# Others, such as "internal error" or "bad record mac", may also come after the request was read.
_REFUSAL: Final = re.compile(
    "alert (access denied|bad certificate|certificate (expired|required|revoked|unknown)"
    "|decrypt error|handshake failure|unknown ca|unsupported certificate)"
)

# nginx sends its codes 495 and 496 as a 400 with one of these pages, unless it is told otherwise.
_NGINX_CODES: Final = (495, 496)
_NGINX_PAGE: Final = re.compile(
    rb"<html>\s*<head><title>400 (The SSL certificate error|No required SSL certificate was sent)<"
)


class TlsConnection(ssl.SSLObject):
    """Remembers an alert which proves that the server has read no request.

    The error that aiohttp raises does not always tell: a write that fails may come first.
    """

    refusal: str | None = None
    _awaits_acceptance = False

    def do_handshake(self) -> None:
        """Go on with the handshake; this raises until it is complete."""
        super().do_handshake()
        # Under TLS 1.2, a later alert ends a renegotiation, which may follow the request. TLS 1.3
        # has none, and `tls_context` does not offer authentication after the handshake.
        self._awaits_acceptance = self.version() == "TLSv1.3"

    def read(self, *arguments: Any, **options: Any) -> bytes:
        """Read what the server has sent. Any data shows that it has accepted the handshake."""
        try:
            data = super().read(*arguments, **options)
        except ssl.SSLError as error:
            if self._awaits_acceptance and (alert := _REFUSAL.search(str(error))):
                self.refusal = f"the receiver refused the handshake: {alert[1]}"
            raise
        self._awaits_acceptance = False
        return data


def tls_context(cafile: str | None = None) -> ssl.SSLContext:
    """Return a TLS context that trusts the system's certificates, or else those of `cafile`.

    OpenSSL reads others from the variables SSL_CERT_FILE and SSL_CERT_DIR.
    """
    context = ssl.create_default_context(cafile=cafile)
    # Python sets this by default, and then refuses a CA that was made with openssl's defaults.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.set_alpn_protocols(["http/1.1"])
    context.sslobject_class = TlsConnection
    return context


def is_refusal_page(status: int, body: bytes) -> bool:
    """Tell whether a response is that of an nginx which has refused the client certificate."""
    return status in _NGINX_CODES or (status == 400 and bool(_NGINX_PAGE.match(body)))
