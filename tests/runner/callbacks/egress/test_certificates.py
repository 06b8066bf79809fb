"""Callbacks with a client certificate, to receivers that accept or refuse it."""

import os
import ssl
from datetime import UTC, datetime

import pytest
import trustme

from rdq_runner.callbacks import certificates
from tests.runner.callbacks.egress.conftest import AUTHORITY, PAST, server_context
from tests.runner.callbacks.receivers import answer, close

REFUSED = ("http.tls", "TRANSIENT")
WRONG = {
    "none": {"host": "other.test"},
    "unknown authority": {"by": trustme.CA()},
    "not yet valid": {"not_before": datetime(2999, 1, 1, tzinfo=UTC)},
}


def kind(attempt):
    return attempt.error_type, attempt.error_class


def test_a_renewed_certificate_is_used_at_once(
    start, endpoints, call, issue, nginx, grpc_server, monkeypatch, caplog
):
    monkeypatch.setattr(certificates, "REREAD_SECONDS", 0)
    endpoints(hook=nginx, who=f"{nginx}/who", grpc=grpc_server.url)
    start(client_certificates=issue(not_after=PAST))
    assert "client certificate has expired" in caplog.text
    assert kind(expired := call()) == REFUSED
    assert expired.message.endswith("client.pem expired at 2020-01-01 00:00:00 UTC")
    assert kind(call("grpc")) == ("grpc.tls", "TRANSIENT")
    for name in ("first", "second"):
        issue(name, by=AUTHORITY.create_child_ca())
        assert call().outcome == call("grpc").outcome == "SUCCEEDED"
        assert f"CN={name}" in call("who").detail["body"]
    assert grpc_server.names == ["first", "second"]
    issue("expired", not_after=PAST)
    assert "CN=second" in call("who").detail["body"]


def test_another_name_of_the_same_server_is_offered_no_certificate(
    start, endpoints, call, issue, nginx
):
    endpoints(hook=nginx, other=nginx.replace("127.0.0.1", "localhost"), bad=f"{nginx}/bad")
    start(client_certificates=issue())
    assert call().outcome == "SUCCEEDED"
    assert kind(other := call("other")) == ("http.400", "PERMANENT")
    assert "No required SSL certificate" in other.detail["body"]
    assert kind(call("bad")) == ("http.400", "PERMANENT")


def test_a_refusal_by_nginx_is_transient_unless_a_rule_says_otherwise(
    start, endpoints, call, issue, nginx, receive
):
    coded = receive(answer(495), tls=server_context(verify=ssl.CERT_NONE))
    endpoints(hook=nginx, coded=coded.url)
    endpoints(ruled=nginx, rules=[{"status": "400", "class": "PERMANENT"}])
    start(client_certificates=issue(by=trustme.CA()))
    assert kind(call()) == kind(call("coded")) == kind(call(payload=bytes(2**20))) == REFUSED
    assert kind(call("ruled")) == ("http.400", "PERMANENT")


@pytest.mark.parametrize("wrong", WRONG)
def test_a_refused_handshake_is_transient(
    queue, start, endpoints, call, issue, receive, grpc_server, wrong
):
    queue.alter(max_payload_bytes=2**23)
    older = server_context()
    older.maximum_version = ssl.TLSVersion.TLSv1_2
    # These close the connection right after their alert.
    tls12, tls13 = (receive(answer(200), tls=context) for context in (older, server_context()))
    endpoints(tls12=tls12.url, tls13=tls13.url, grpc=grpc_server.url)
    start(client_certificates=issue(**WRONG[wrong]))
    for attempt in (call("tls12"), call("tls13"), call("tls13", bytes(2**23))):
        assert (*kind(attempt), attempt.detail["sent"]) == (*REFUSED, False), attempt.message
    assert call("grpc").error_class == "TRANSIENT"
    assert tls12.requests == tls13.requests == grpc_server.names == []


def test_a_failure_of_tls_after_the_request_was_read_stays_ambiguous(
    start, endpoints, call, issue, receive
):
    def garble(request, connection):
        os.write(connection.fileno(), b"\x17\x03\x03\x00\x20" + bytes(32))

    closing, garbling = (receive(behave, tls=server_context()) for behave in (close, garble))
    endpoints(closing=closing.url, garbling=garbling.url)
    start(client_certificates=issue())
    assert kind(call("closing")) == kind(call("garbling")) == ("http.lost", "AMBIGUOUS")


def test_a_certificate_that_has_expired_or_is_refused_counts_as_a_wrong_credential(
    db, start, endpoints, call, issue, nginx, receive, monkeypatch
):
    monkeypatch.setattr(certificates, "REREAD_SECONDS", 0)
    older = server_context()
    older.maximum_version = ssl.TLSVersion.TLSv1_2
    tls12, tls13 = (receive(answer(200), tls=context) for context in (older, server_context()))
    endpoints(hook=nginx, tls12=tls12.url, tls13=tls13.url)
    start(client_certificates=issue(not_after=PAST))
    assert "expired at" in call().message
    issue(by=trustme.CA())
    assert all("expired" not in call(handler).message for handler in ("hook", "tls12", "tls13"))
    kinds = db.execute("select rdq.cause_kind(task_id) from rdq.tasks").fetchall()
    assert kinds == [("REFUSAL",)] * 4
