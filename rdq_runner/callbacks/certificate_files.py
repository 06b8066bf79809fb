"""Reads a client certificate and its key from PEM files, or says which file is wrong, and why.

OpenSSL reports nearly every mistake as "PEM lib", and gRPC has a TLS library of its own. So
`cryptography` reads the files, and both get what it writes. Its errors can quote a line of a key,
so no message repeats them.
"""

import codecs
import os
import re
import ssl
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Final

from rdq_runner.callbacks.handshakes import tls_context
from rdq_runner.text.extras import install_command

MEMORY_FOLDER: Final = "/dev/shm"
"""Where Linux keeps files in memory. Some builds of Python, such as conda's, lack memfd_create."""

_MOST_BYTES: Final = 2**20
_END: Final = re.compile(r"-----END ([A-Z0-9 ]{1,40})-----")
# A value that was copied out of JSON has \n in place of its line ends.
_LINE_ENDS: Final = re.compile(r"(?:[\r\n]|\\[rn])+")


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
    chain, key, expires = _read(path, key_path)
    if known and (known.chain, known.key) == (chain, key):
        return known
    context = tls_context()
    try:
        with _in_memory(chain) as chain_copy, _in_memory(key) as key_copy:
            # Without a password, OpenSSL would ask for one at the terminal.
            context.load_cert_chain(chain_copy or path, key_copy or key_path, password="")
    except ssl.SSLError as error:  # such as EE_KEY_TOO_SMALL
        raise CertificateError(path, f"is refused by OpenSSL: {error.reason or error}") from None
    except OSError as error:
        raise CertificateError(path, f"cannot be loaded: {error.strerror}") from None
    return Certificate(path, expires, chain, key, context)


def _read(path: Path, key_path: Path) -> tuple[bytes, bytes, datetime]:
    """Return the chain, which begins with the key's certificate; the key; and the expiry."""
    try:
        from cryptography import x509
        from cryptography.exceptions import UnsupportedAlgorithm
        from cryptography.hazmat.primitives import serialization as formats
    except ImportError as error:
        raise CertificateError(path, f"needs an extra: {install_command('mtls')}") from error

    chain_pem, key_pem = _pem(path, "CERTIFICATE"), _pem(key_path, "PRIVATE KEY")
    try:
        # The check of an RSA key would hold up the event loop at each rereading.
        key = formats.load_pem_private_key(key_pem, None, unsafe_skip_rsa_key_validation=True)
    except TypeError, ValueError, UnsupportedAlgorithm:
        cause = "has a damaged private key, or one of a kind that is not supported"
        if b"ENCRYPTED" in key_pem:
            cause = "has an encrypted key; decrypt it with: openssl pkey -in FILE"
        raise CertificateError(key_path, cause) from None
    try:
        chain = x509.load_pem_x509_certificates(chain_pem)
        own = next((one for one in chain if one.public_key() == key.public_key()), None)
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        cause = "has a damaged certificate, or one of a kind that is not supported"
        raise CertificateError(path, cause) from None
    if own is None:
        raise CertificateError(key_path, f"has a key that does not match a certificate in {path}")
    chain.remove(own)
    chain_pem = b"".join(one.public_bytes(formats.Encoding.PEM) for one in (own, *chain))
    # cryptography would write a key for RSA-PSS as a plain one, which OpenSSL takes for another.
    if own.public_key_algorithm_oid != x509.PublicKeyAlgorithmOID.RSASSA_PSS:
        form = formats.PrivateFormat.PKCS8
        key_pem = key.private_bytes(formats.Encoding.PEM, form, formats.NoEncryption())
    return chain_pem, key_pem, own.not_valid_after_utc


def _pem(path: Path, label: str) -> bytes:
    """Return the text of a file, which must have a block whose label ends with `label`."""
    content = _content(path)
    # Windows PowerShell writes UTF-16 when output is redirected.
    is_wide = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = content.decode("utf-16" if is_wide else "utf-8-sig", "replace")
    if not text.strip():
        raise CertificateError(path, "is empty")
    if "-----BEGIN" not in text:
        raise CertificateError(
            path,
            "is not PEM; convert DER or PKCS#12 with openssl x509 -inform der, openssl pkey"
            " -inform der or openssl pkcs12 -nodes",
        )
    # cryptography would leave out an unfinished certificate, or a second key, in silence.
    labels = _END.findall(text)
    if len(labels) < text.count("-----BEGIN"):
        raise CertificateError(path, "is cut off: a block lacks its line END")
    found = sum(one.endswith(label) for one in labels)
    if found > 1 and label == "PRIVATE KEY":
        raise CertificateError(path, "has several private keys; keep only the certificate's")
    if not found:
        cause = f"has no {label.lower()}, but BEGIN {labels[0]}; give HOST=CERTIFICATE,KEY"
        raise CertificateError(path, cause)
    return _LINE_ENDS.sub("\n", text).encode()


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
