"""Reads a client certificate and its key from PEM files, or says which file is wrong, and why.

OpenSSL reports nearly every mistake as "PEM lib", and gRPC has a TLS library of its own. So the
blocks are found here, and both libraries get them in the strict form of RFC 7468. No message quotes
the content of a file.
"""

import base64
import codecs
import os
import re
import ssl
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from rdq_runner.callbacks.handshakes import tls_context

MEMORY_FOLDER: Final = "/dev/shm"
"""Where Linux keeps files in memory. Some builds of Python, such as conda's, lack memfd_create."""

_MOST_BYTES: Final = 2**20
_BEGIN: Final = re.compile(r"-----BEGIN ([A-Z0-9 ]{1,40})-----")
_KEY_LABELS: Final = ("PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY")
_LINE: Final = re.compile(".{1,64}")
# OpenSSL gives the last reason if the key is of another algorithm than the certificate's.
_MISMATCHES: Final = ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED")

# Tags and lengths of DER (X.690, section 8.1). Certificates, keys and PKCS#12 are all sequences.
_SEQUENCE: Final = b"\x30"
_UTC_TIME: Final = 0x17
_VERSION: Final = 0xA0
_LONG_LENGTH: Final = 0x80


class CertificateError(ValueError):
    """A file of a client certificate cannot be used."""

    def __init__(self, path: Path, cause: str) -> None:
        super().__init__(f"client certificate: {path} {cause}")


@dataclass(frozen=True, eq=False)
class Certificate:
    """One version of a client certificate. It equals only itself, so it can key connections.

    :param chain: the certificate and its intermediates, in PEM.
    :param context: offers the certificate to whichever server asks for one.
    """

    path: Path
    expires: datetime
    chain: bytes = field(repr=False)
    key: bytes = field(repr=False)
    context: ssl.SSLContext = field(repr=False)


def load(path: Path, key_path: Path, known: Certificate | None = None) -> Certificate:
    """Read a certificate and its key, which may be in the same file.

    :param known: is returned if the files still contain it.
    :raises CertificateError: if they cannot be used.
    """
    chain, key = _chain(path), _key(key_path)
    chain_pem = b"".join(_pem("CERTIFICATE", one) for one in chain)
    if known and (known.chain, known.key) == (chain_pem, key):
        return known
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=chain_pem.decode())
        expires = _expiry(chain[0])
    except ssl.SSLError, ValueError, IndexError:
        raise CertificateError(path, "has a damaged certificate") from None
    context = tls_context()
    try:
        with _in_memory(chain_pem + key) as both:
            # Without a password, OpenSSL would ask for one at the terminal.
            context.load_cert_chain(both or path, both or key_path, password="")
    except ssl.SSLError as error:
        if error.reason in _MISMATCHES:
            cause = f"has a key that does not match the first certificate in {path}"
            raise CertificateError(key_path, cause) from None
        if error.reason:  # such as EE_KEY_TOO_SMALL
            raise CertificateError(path, f"is refused by OpenSSL: {error.reason}") from None
        raise CertificateError(key_path, "has a damaged private key") from None
    except OSError as error:
        raise CertificateError(path, f"cannot be loaded: {error.strerror}") from None
    return Certificate(path, expires, chain_pem, key, context)


def _chain(path: Path) -> list[bytes]:
    blocks = _blocks(path)
    if chain := [_der(path, label, body) for label, body in blocks if label == "CERTIFICATE"]:
        return chain
    raise CertificateError(path, f"has no certificate; its first block is BEGIN {blocks[0][0]}")


def _key(path: Path) -> bytes:
    keys = [(label, body) for label, body in _blocks(path) if label.endswith("PRIVATE KEY")]
    if not keys:
        raise CertificateError(path, "has no private key; name its file: HOST=CERTIFICATE,KEY")
    if len(keys) > 1:
        raise CertificateError(path, "has several private keys; keep only the certificate's")
    label, body = keys[0]
    if label == "ENCRYPTED PRIVATE KEY" or "4,ENCRYPTED" in body:
        raise CertificateError(path, "has an encrypted key; decrypt it with: openssl pkey -in FILE")
    if label not in _KEY_LABELS:
        raise CertificateError(path, f"has a kind of key that is not supported: {label}")
    return _pem(label, _der(path, label, body))


def _blocks(path: Path) -> list[tuple[str, str]]:
    """Return the label and body of each block. Text around them, such as attributes, is skipped."""
    content = _content(path)
    # Windows PowerShell writes UTF-16 when output is redirected.
    is_wide = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = content.decode("utf-16" if is_wide else "utf-8-sig", "replace")
    if not text.strip():
        raise CertificateError(path, "is empty")
    _, *parts = _BEGIN.split(text)
    blocks = []
    for label, rest in zip(parts[::2], parts[1::2], strict=True):
        body, end, _ = rest.partition(f"-----END {label}-----")
        if not end:
            raise CertificateError(path, f"is cut off: it lacks the line END {label}")
        blocks.append((label, body))
    if blocks:
        return blocks
    if content.startswith(_SEQUENCE) and not content.isascii():
        raise CertificateError(
            path,
            "is DER or PKCS#12, not PEM; convert it with openssl x509 -inform der, openssl pkey"
            " -inform der or openssl pkcs12 -nodes",
        )
    raise CertificateError(path, "is not PEM: it has no line that starts with -----BEGIN")


def _content(path: Path) -> bytes:
    try:
        found = path.stat()
        if stat.S_ISDIR(found.st_mode):
            raise CertificateError(path, "is a directory; name the files in it")
        if not stat.S_ISREG(found.st_mode):  # a pipe would block, and cannot be read again
            raise CertificateError(path, "is not a regular file")
        if found.st_size > _MOST_BYTES:
            raise CertificateError(path, "is too large for a certificate or a key")
        return path.read_bytes()
    except OSError as error:
        raise CertificateError(path, f"cannot be read: {error.strerror}") from None


def _der(path: Path, label: str, body: str) -> bytes:
    try:
        # A value that was copied out of JSON has \n in place of its line ends.
        return base64.b64decode(re.sub(r"\s|\\[rn]", "", body), validate=True)
    except ValueError:
        raise CertificateError(path, f"is damaged: its {label} is not base64") from None


def _pem(label: str, der: bytes) -> bytes:
    body = "\n".join(_LINE.findall(base64.b64encode(der).decode()))
    return f"-----BEGIN {label}-----\n{body}\n-----END {label}-----\n".encode()


@contextmanager
def _in_memory(content: bytes) -> Iterator[str | None]:
    """Provide a path to an unnamed file in memory, because `ssl` loads keys only from paths.

    Only Linux has such files. Elsewhere this provides None, and OpenSSL must read the originals.
    """
    if os.access(MEMORY_FOLDER, os.W_OK) and os.access("/proc/self/fd", os.R_OK):
        with tempfile.TemporaryFile(dir=MEMORY_FOLDER) as file:
            file.write(content)
            file.flush()
            yield f"/proc/self/fd/{file.fileno()}"
    else:
        yield None


def _expiry(der: bytes) -> datetime:
    """Return notAfter (RFC 5280, section 4.1), which `ssl` tells only of a peer's certificate."""
    _, certificate = _elements(der)[0]
    _, signed = _elements(certificate)[0]
    fields = [value for tag, value in _elements(signed) if tag != _VERSION]
    _serial_number, _algorithm, _issuer, validity, *_rest = fields
    _not_before, (tag, not_after) = _elements(validity)
    if tag == _UTC_TIME:  # its year has two digits, and is from 1950 to 2049
        not_after = (b"20" if not_after < b"50" else b"19") + not_after
    return datetime.strptime(not_after.decode(), "%Y%m%d%H%M%S%z").astimezone(UTC)


def _elements(der: bytes) -> list[tuple[int, bytes]]:
    """Split DER into the tag and value of each element."""
    elements = []
    while der:
        tag, length, der = der[0], der[1], der[2:]
        if length >= _LONG_LENGTH:
            digits = length - _LONG_LENGTH
            length, der = int.from_bytes(der[:digits]), der[digits:]
        elements.append((tag, der[:length]))
        der = der[length:]
    return elements
