"""The secrets of an endpoint: its URL, and headers whose values are in the runner's environment."""

from urllib.parse import urljoin

import psycopg
import pytest

from rdq_runner.callbacks import variables
from rdq_runner.callbacks.verdicts import Exchange
from tests.runner.callbacks.receivers import answer
from tests.support.waiting import wait_until

HEADERS = {"Authorization": "env:SHOP_WEBHOOK_TOKEN", "Tags": "env:prod"}


def ended(queue):
    query = "select outcome, a::text from rdq.attempt a"
    return wait_until(lambda: queue.db.execute(query).fetchone())


def test_a_token_is_sent_and_its_echo_is_not_stored(queue, start, receive, monkeypatch):
    monkeypatch.setenv("SHOP_WEBHOOK_TOKEN", "Bearer s3c/r+t=\n")
    receiver = receive(answer(401, "Location: /s3c/r+t=", body=b"\xff wrong: s3c/r+t="))
    queue.set_endpoint(receiver.url, headers=HEADERS)
    queue.send()
    start()
    _, stored = ended(queue)
    fields = receiver.requests[0].fields
    assert (fields["authorization"], fields["tags"]) == ("Bearer s3c/r+t=", "env:prod")
    assert "wrong: [hidden]" in stored
    assert "s3c" not in stored


@pytest.mark.parametrize(("value", "prefixes"), [("", []), ("s3c\r\nA: b", []), ("s3c", ["OUR_"])])
def test_without_a_usable_token_nothing_is_sent(
    queue, start, receive, monkeypatch, caplog, value, prefixes
):
    monkeypatch.setenv("SHOP_WEBHOOK_TOKEN", value)
    receiver = receive(answer(200))
    queue.set_endpoint(receiver.url, headers=HEADERS)
    queue.send()
    start(secret_prefixes=prefixes)
    outcome, stored = ended(queue)
    assert (outcome, receiver.requests) == ("RELEASED", [])
    assert "SHOP_WEBHOOK_TOKEN" in stored
    assert "s3c" not in stored + caplog.text


@pytest.mark.parametrize(
    "value",
    [
        "env:RDQ_DSN",
        "env:api_key",
        "env:A_WEBHOOK_URL",
        "Bearer env:KEY",
        "Token env:WEBHOOK_TOKEN",
    ],
)
def test_another_variable_is_refused_and_is_not_read_if_it_was_stored(queue, value):
    with pytest.raises(psycopg.Error, match="ends in WEBHOOK_TOKEN"):
        queue.set_endpoint("http://127.0.0.1/", headers={"Key": value})
    assert variables.header(value, {value.partition(":")[2]: "secret"}) == value


@pytest.mark.parametrize(
    "body",
    [b"." * 4085 + b"s3cret/0123+4567=", rb'"s3cret\/0123+4567="', b"s3cret%2F0123%2B4567%3D"],
    ids=["cut", "json", "url"],
)
def test_an_echo_that_is_cut_or_escaped_is_not_stored(queue, start, receive, monkeypatch, body):
    monkeypatch.setenv("SHOP_WEBHOOK_TOKEN", "Bearer s3cret/0123+4567=")
    queue.set_endpoint(receive(answer(401, body=body)).url, headers=HEADERS)
    queue.send()
    start()
    assert "s3cret" not in ended(queue)[1]


def test_an_echo_of_the_path_or_query_is_not_stored(queue, start, receive):
    body = rb"no subscriptions at /subscriptions/s3c or \/subscriptions\/s3c for s3cret0123456"
    receiver = receive(answer(308, "Location: /subscriptions/s3c/", body=body))
    queue.set_endpoint(urljoin(receiver.url, "/subscriptions/s3c?key=s3cret0123456"))
    queue.send()
    start()
    _, stored = ended(queue)
    assert "no subscriptions at [hidden] or [hidden] for [hidden]" in stored
    assert "s3c" not in stored


def test_a_short_value_does_not_garble_the_response(queue, start, receive, monkeypatch):
    monkeypatch.setenv("SHOP_WEBHOOK_TOKEN", "1")
    queue.set_endpoint(receive(answer(429, "Retry-After: 120")).url, headers=HEADERS)
    queue.send()
    start()
    assert "[hidden]" not in ended(queue)[1]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_secret_is_hidden_in_a_body_of_any_encoding(encoding):
    exchange = Exchange(body="\ufeffé: no hook xk3jd83hdkeu".encode(encoding))
    variables.hide(["xk3jd83hdkeu"], exchange)
    assert exchange.body.decode(encoding) == "\ufeffé: no hook [hidden]"
