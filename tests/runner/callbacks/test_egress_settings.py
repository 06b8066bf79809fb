"""The files and hosts of client certificates, and the URL of the egress proxy."""

import base64
import codecs
import os
import ssl
import subprocess
import sys
from datetime import UTC, datetime

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import serialization as formats
from cryptography.hazmat.primitives.serialization import pkcs12

from rdq_runner import Handlers, Runner
from rdq_runner.callbacks import certificate_files, certificates
from rdq_runner.callbacks.certificates import Certificates
from rdq_runner.callbacks.egress import Egress
from rdq_runner.callbacks.proxy import Proxy
from rdq_runner.text.extras import install_command

AUTHORITY = trustme.CA()
OURS, OTHER = AUTHORITY.create_child_ca().issue_cert("ours"), AUTHORITY.issue_cert("other")
OWN, INTERMEDIATE = (pem.bytes() for pem in OURS.cert_chain_pems)
CHAIN, KEY = OWN + INTERMEDIATE, OURS.private_key_pem.bytes()
PRIVATE = formats.load_pem_private_key(KEY, None)


def as_pkcs8(issued):
    key = formats.load_pem_private_key(issued.private_key_pem.bytes(), None)
    form = formats.PrivateFormat.PKCS8
    return key.private_bytes(formats.Encoding.PEM, form, formats.NoEncryption())


def encrypted(form):
    return PRIVATE.private_bytes(formats.Encoding.PEM, form, formats.BestAvailableEncryption(b"x"))


def without_a_line(pem):
    return pem.replace(pem.splitlines(keepends=True)[2], b"")


SAVED = {
    "key first": KEY + CHAIN,
    "intermediate first": INTERMEDIATE + KEY + OWN,
    "PKCS#8": CHAIN + as_pkcs8(OURS),
    "empty lines": (CHAIN + KEY).replace(b"\n", b"\n\n"),
    "byte order marks": codecs.BOM_UTF8 + CHAIN + codecs.BOM_UTF8 + KEY,
    "CRLF": (CHAIN + KEY).replace(b"\n", b"\r\n"),
    "UTF-16": (CHAIN + KEY).decode().encode("utf-16"),
    "attributes": b"Bag Attributes\n  friendlyName: M\xfcller\n"
    + CHAIN
    + b"Key Attributes\n"
    + KEY,
    "joined without a line end": CHAIN.strip() + KEY.strip(),
    "indented": (CHAIN + KEY).replace(b"\n", b"\n  "),
    "from JSON": (CHAIN + KEY).replace(b"\n", b"\\n"),
}
BUNDLE = pkcs12.serialize_key_and_certificates(
    None, PRIVATE, x509.load_pem_x509_certificate(CHAIN), None, formats.NoEncryption()
)
RSA_KEY = AUTHORITY.issue_cert("rsa", key_type=trustme.KeyType.RSA).private_key_pem.bytes()
BAD = [
    ("crt", lambda path: None, "cannot be read: No such file"),
    ("key", lambda path: path.symlink_to(path), "cannot be read"),
    ("crt", os.mkdir, "is a directory"),
    ("key", os.mkfifo, "is not a regular file"),
    ("crt", b"\n", "is empty"),
    ("crt", ssl.PEM_cert_to_DER_cert(OWN.decode()), "is not PEM; convert DER"),
    ("crt", BUNDLE, "is not PEM; convert DER or PKCS#12"),
    ("key", base64.b64encode(KEY), "is not PEM"),
    ("crt", KEY, "has no certificate"),
    ("crt", CHAIN + CHAIN[:200], "is cut off"),
    ("crt", CHAIN[:-3], "is cut off"),
    ("crt", without_a_line(CHAIN), "has a damaged certificate"),
    ("key", without_a_line(KEY), "has a damaged private key"),
    ("key", KEY.replace(b"\n", b"\n> "), "has a damaged private key"),
    ("key", CHAIN, "has no private key"),
    ("key", KEY + RSA_KEY, "has several private keys"),
    ("key", OTHER.private_key_pem.bytes(), "has a key that does not match"),
    ("key", RSA_KEY, "has a key that does not match"),
    ("key", encrypted(formats.PrivateFormat.PKCS8), "has an encrypted key"),
    ("key", encrypted(formats.PrivateFormat.TraditionalOpenSSL), "has an encrypted key"),
]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    (tmp_path / "crt").write_bytes(CHAIN)
    (tmp_path / "key").write_bytes(KEY)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "none"))  # the system's are slow to load
    return tmp_path


@pytest.mark.skipif(sys.platform != "linux", reason="OpenSSL reads the originals")
@pytest.mark.parametrize("form", SAVED)
def test_a_file_works_as_people_save_it(folder, form):
    (folder / "both").write_bytes(SAVED[form])
    found = Certificates(["bank.test=both"]).for_host("bank.test", 443)
    assert (found.chain, found.key) == (CHAIN, as_pkcs8(OURS))
    assert "KEY" not in repr(found)


def test_it_works_on_a_system_without_files_in_memory(folder, monkeypatch):
    monkeypatch.setattr(certificate_files, "MEMORY_FOLDER", folder / "none")
    assert Certificates(["bank.test=crt,key"]).for_host("bank.test", 443)


@pytest.mark.parametrize(("name", "content", "cause"), BAD, ids=[cause for *_, cause in BAD])
def test_a_bad_file_is_refused_at_the_start_by_name_and_cause(folder, name, content, cause):
    path = folder / name
    path.unlink()
    content(path) if callable(content) else path.write_bytes(content)
    with pytest.raises(ValueError, match=cause) as refused:
        Runner(queues=["q"], handlers=Handlers(), client_certificates=["bank.test=crt,key"])
    assert f"{path} {cause}" in str(refused.value)
    assert KEY.decode().splitlines()[1] not in str(refused.value)


@pytest.mark.parametrize("algorithm", ["ed25519", "rsa-pss"])
def test_a_key_of_a_rarer_algorithm_works(algorithm):
    command = f"openssl req -x509 -newkey {algorithm} -nodes -keyout key -out crt -subj /CN=ours"
    subprocess.run(command.split(), check=True, capture_output=True)
    assert Certificates(["bank.test=crt,key"]).for_host("bank.test", 443)


def test_only_a_runner_with_a_certificate_needs_the_extra():
    program = (
        "import sys; sys.modules['cryptography'] = None; from rdq_runner import Handlers, Runner;"
        "Runner(queues=['q'], handlers=Handlers()); print('made');"
        "Runner(queues=['q'], handlers=Handlers(), client_certificates=['bank.test=crt,key'])"
    )
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert ended.stdout == "made\n"
    assert ended.stderr.endswith(f"needs an extra: {install_command('mtls')}\n")


def test_the_expiry_is_that_of_the_keys_certificate(folder):
    expires = datetime(2049, 2, 3, 4, 5, 6, tzinfo=UTC)
    issued = AUTHORITY.issue_cert("ours", not_after=expires)
    AUTHORITY.cert_pem.write_to_path(folder / "both")
    issued.private_key_and_cert_chain_pem.write_to_path(folder / "both", append=True)
    assert certificate_files.load(folder / "both", folder / "both").expires == expires


@pytest.mark.parametrize(
    ("named", "offered", "not_offered"),
    [
        ("Bank.Test.", "bank.test BANK.test.", "a.bank.test abank.test bank.test.evil.test test"),
        ("straße.test", "xn--strae-oqa.test Straße.test", "strasse.test"),
        ("a.test, b.test:443,c.test:8443", "a.test b.test", "c.test"),
        ("127.0.0.1", "127.0.0.1", "localhost 127.0.0.10"),
        ("[0::1]:443,FD00::1", "::1 fd00:0::1", "::2"),
    ],
)
def test_only_the_named_hosts_are_offered_a_certificate(named, offered, not_offered):
    ours = Certificates([f"{named}=crt,key"])
    assert all(ours.for_host(host, 443) for host in offered.split())
    assert not any(ours.for_host(host, 443) for host in not_offered.split())


def test_an_entry_with_the_port_takes_precedence(folder):
    OTHER.private_key_and_cert_chain_pem.write_to_path(folder / "other")
    ours = Certificates(["bank.test=crt,key", "bank.test:8443=other"])
    assert [ours.for_host("bank.test", port).path.name for port in (443, 8443)] == ["crt", "other"]


@pytest.mark.parametrize(
    ("entries", "cause"),
    [
        (["crt"], "give HOST=FILE"),
        (["*.test=crt,key"], "is not a host"),
        (["https://bank.test=crt,key"], "is not a host"),
        (["bank.test:99999=crt,key"], "is not a host"),
        (["bank.test=crt,key", "BANK.test=crt,key"], "two certificates"),
        ([f"bank.test=crt,{KEY.decode()}"], "not their content"),
    ],
)
def test_a_wrong_entry_is_refused(entries, cause):
    with pytest.raises(ValueError, match=cause):
        Certificates(entries)


def test_half_a_renewal_keeps_the_old_certificate(folder, monkeypatch, caplog):
    monkeypatch.setattr(certificates, "REREAD_SECONDS", 0)
    ours = Certificates(["bank.test=crt,key"])
    monkeypatch.chdir("/")
    old = ours.for_host("bank.test", 443)
    assert ours.for_host("bank.test", 443) is old
    OTHER.cert_chain_pems[0].write_to_path(folder / "crt")
    assert ours.for_host("bank.test", 443) is old
    assert "client certificate not reloaded" in caplog.text
    OTHER.private_key_pem.write_to_path(folder / "key")
    assert ours.for_host("bank.test", 443).key == as_pkcs8(OTHER)


@pytest.mark.parametrize("password", ["a/b#c@d:e", "a%2Fb%23c%40d%3Ae"])
def test_the_password_of_a_proxy_may_have_any_character(password):
    proxy = Proxy.parse(f"http://me:{password}@[::1]:3128/\n")
    assert base64.b64decode(proxy.authorization.split()[1]) == b"me:a/b#c@d:e"
    assert str(proxy) == "[::1]:3128"
    assert "Basic" not in repr(proxy)


@pytest.mark.parametrize(
    "url",
    ["me:hunter2@p:1", "https://me:hunter2@p", "http://me:hunter2", "http://me:hunter2@p/pac"],
)
def test_a_wrong_proxy_is_refused_and_not_quoted(url):
    with pytest.raises(ValueError, match="egress proxy") as refused:
        Runner(queues=["q"], handlers=Handlers(), egress_proxy=url)
    assert "hunter2" not in str(refused.value)


def test_only_the_named_hosts_bypass_the_proxy():
    egress = Egress.parse([], "http://proxy.test", ["app.test", "10.0.0.0/8"])
    assert not any(map(egress.proxy_for, ["App.test.", "10.1.2.3"]))
    assert all(map(egress.proxy_for, ["a.app.test", "127.0.0.1"]))
