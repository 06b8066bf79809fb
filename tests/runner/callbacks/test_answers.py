"""The meaning of each status, and the parts of a response that are kept."""

import json
import re

import pytest

from rdq_runner.callbacks.verdicts import Exchange, Trouble, outcome, rules, verdict
from rdq_runner.tasks.outcomes import Failure, Success
from rdq_runner.text.responses import BODY_BYTES
from rdq_runner.text.storable import CUT, DETAIL_BYTES
from tests.support.commands import ROOT


def test_only_2xx_is_a_success_and_the_database_classes_the_rest() -> None:
    assert {verdict(status) for status in (200, 201, 202, 204, 206, 299)} == {"SUCCEEDED"}
    assert {verdict(status) for status in (101, 300, 409, 429, 500, 999)} == {None}


def test_the_first_matching_rule_decides_and_other_statuses_keep_their_meaning() -> None:
    own = rules(
        [
            {"status": "409", "class": "SUCCEEDED"},
            {"status": "4xx", "class": "TRANSIENT"},
            {"status": "410", "class": "PERMANENT"},
        ]
    )
    assert verdict(409, own) == "SUCCEEDED"
    assert verdict(410, own) == "TRANSIENT"
    assert verdict(500, own) is None


def failure(exchange: Exchange, trouble: Trouble | None = None) -> Failure:
    """Return the failure that results from an exchange."""
    found = outcome(exchange, trouble, ())
    assert isinstance(found, Failure)
    return found


def test_a_failure_keeps_the_status_headers_and_body_of_the_response() -> None:
    found = failure(
        Exchange(
            seconds=1.23456,
            address="192.0.2.1:443",
            sent=True,
            status=503,
            reason="Busy",
            fields={"retry-after": ["7"], "set-cookie": ["secret"], "server": ["x" * 1000]},
            body=b"come back",
            body_ended=True,
        )
    )
    assert (found.type, found.message) == ("http.503", "HTTP 503 Busy")
    assert "secret" not in repr(found.document())
    assert isinstance(found.detail, dict)
    headers = found.detail.pop("headers")
    assert isinstance(headers, dict)
    assert set(headers) == {"retry-after", "server"}
    assert found.detail == {
        "seconds": 1.235,
        "address": "192.0.2.1:443",
        "sent": True,
        "status": 503,
        "body": "come back",
    }


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\0\x01\x1b" * 2000,
        b"\xff" * 5000,
        b"\xed\xa0\x80" * 1400,  # a surrogate
        b'"\\\n' * 1400,
        "ü€😀".encode() * 1000,
        b"x" * 4097,
    ],
)
@pytest.mark.parametrize("ended", [True, False])
def test_any_body_becomes_storable_and_short(body: bytes, ended: bool) -> None:
    kept = body[: BODY_BYTES + 1]
    found = failure(Exchange(sent=True, status=500, body=kept, body_ended=ended))
    assert isinstance(found.detail, dict)
    text = found.detail["body"]
    assert isinstance(text, str)
    assert len(text.encode()) <= BODY_BYTES
    assert "\0" not in text
    assert text.replace("\n", "").isprintable()
    assert len(json.dumps(found.detail, ensure_ascii=False).encode()) <= DETAIL_BYTES


def test_a_long_body_is_cut_at_a_character_and_marked() -> None:
    found = failure(Exchange(sent=True, status=500, body="€".encode() * 2000, body_ended=False))
    assert isinstance(found.detail, dict)
    text = found.detail["body"]
    assert isinstance(text, str)
    assert text.endswith(CUT)
    assert set(text.removesuffix(CUT)) == {"€"}


def test_a_status_decides_whatever_happened_to_the_body() -> None:
    lost = Trouble("lost", "reset", "AMBIGUOUS")
    assert outcome(Exchange(sent=True, status=200), lost, ()) == Success()
    assert failure(Exchange(sent=True, status=429), lost).type == "http.429"


def test_without_a_status_the_kind_of_trouble_decides() -> None:
    found = failure(Exchange(), Trouble("dns", "does not\0resolve", "TRANSIENT"))
    assert (found.type, found.message) == ("http.dns", "does not\N{REPLACEMENT CHARACTER}resolve")
    assert found.detail == {"seconds": 0.0, "sent": False}


@pytest.mark.parametrize(
    "source",
    [
        "rdq_runner/text/responses.py",
        "sdks/go/class.go",
        "sdks/java/client/src/main/java/rdq/HttpStatusException.java",
        "sdks/typescript/src/errors.ts",
    ],
)
def test_each_language_passes_on_the_headers_that_the_database_reads(source: str) -> None:
    def wait_headers(path: str) -> str:
        joined = re.sub(r"""["']\n +["']""", "", (ROOT / path).read_text(encoding="utf-8"))
        [names] = re.findall(r"\(x-ms-\)[-\w|()?]+\?", joined)
        return str(names)

    assert wait_headers(source) == wait_headers("sql/base/answer.sql")
