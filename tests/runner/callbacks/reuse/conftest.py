"""Receivers that keep their connections open, and a pool whose times never run out in a test."""

import ssl
from contextlib import ExitStack

import pytest
import trustme

from rdq_runner.callbacks import pool, requests
from tests.runner.callbacks.reuse.keepers import Keeper

AUTHORITY = trustme.CA()
SERVER = AUTHORITY.issue_cert("127.0.0.1")
LONG = "1 hour"


@pytest.fixture(autouse=True)
def patient(tmp_path, monkeypatch):
    for name in ("IDLE", "GREATEST_AGE", "PAUSE"):
        monkeypatch.setattr(pool, f"{name}_SECONDS", 3600.0)
    monkeypatch.setattr(requests, "_DRAIN_SECONDS", 3600.0)
    AUTHORITY.cert_pem.write_to_path(tmp_path / "authority.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "authority.pem"))


@pytest.fixture
def keep():
    with ExitStack() as stack:

        def start_keeper(behave, is_secure=True):
            tls = None
            if is_secure:
                SERVER.configure_cert(tls := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
            return stack.enter_context(Keeper(behave, tls).running())

        yield start_keeper
