"""The tables [sources.NAME], and the credentials in them."""

import sys

import pytest

from rdq_admin.cli.configuration.config_file import ConfigurationError, load
from rdq_brokers import credentials, sources
from rdq_brokers.adapter import Source
from tests.support.commands import rdq_runner
from tests.support.documents import blocks

KAFKA = '[sources.q]\nbroker = "kafka"\nurl = "kafka.example:9092"\nfrom = "dlt"\n'
PAGES = ("docs/recipes/kafka.md", "docs/guides/brokers.md", "docs/reference/brokers.md")
GUIDE = [block for page in PAGES for block in blocks(page, "toml")]
VARIABLES = {
    "AMQP": "amqp://d:e@f",
    "BILLING_AMQP": "amqp://a:b@c",
    "KAFKA": "c",
    "KAFKA_PASSWORD": "s3cret\n",
    "MAILS_REDIS": "redis://c",
    "REGISTRY_LOGIN": "intake:s3cret",
}


@pytest.fixture
def read(tmp_path):
    def read_text(text, encoding="utf-8"):
        (tmp_path / "rdq.toml").write_text(text, encoding=encoding)
        return sources.read(load(tmp_path / "rdq.toml"), VARIABLES)

    return read_text


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_sources_of_the_guide_are_read_however_the_file_is_saved(read, encoding):
    text = "\n".join(GUIDE).replace("\n", "\r\n")
    orders, invoices, payments, billing, mails = read(text, encoding)
    assert (invoices.url, invoices.destinations) == ("amqp://d:e@f", ["invoices"])
    assert (billing.url, billing.destinations) == ("amqp://a:b@c", ["billing"])
    assert (billing.window, billing.retry_within) == (300, 3600)
    assert (orders.fields["body"], payments.client["sasl.password"]) == ("$.culprit", "s3cret")
    assert mails.options["idle"].total_seconds() == 600
    assert orders.registry["basic.auth.user.info"] == "intake:s3cret"


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ('registry = "registry:8081"', "expected one URL"),
        ('registry = "http://a:8081,http://b:8081"', "expected one URL"),
        ('registry = "https://a:s3cret@registry"', "must not contain a password"),
        ('registry.basic.auth.user.info = "a:s3cret"', "must not contain a password"),
        ('registry = { url = "http://a", ssl.ca.locaton = "x" }', "ssl.ca.location"),
    ],
)
def test_a_mistake_in_a_registry_is_named_without_its_secret(read, line, problem):
    with pytest.raises(ConfigurationError, match=problem) as refusal:
        read(KAFKA + line)
    assert "s3cret" not in str(refusal.value)


def test_apply_reads_a_file_with_sources_without_their_variables(database, db, tmp_path):
    (tmp_path / "rdq.toml").write_text("\n".join(GUIDE))
    result = rdq_runner("apply", "--config", tmp_path / "rdq.toml", RDQ_DSN=database)
    assert result.returncode == 0, result.stderr
    assert db.execute("select queue from rdq.queues").fetchall() == [("invoices",)]


def test_a_start_is_a_time_with_its_offset(read):
    [source] = read(KAFKA + 'start_at = "1970-01-01T01:01:00+01:00"')
    assert source.options["start_at"].timestamp() == 60


def test_a_source_names_the_headers_that_it_drops(read):
    assert read(KAFKA + 'drop_headers = ["x-retries"]')[0].drop_headers == ["x-retries"]


def test_unquoted_names_of_kafka_s_settings_keep_their_dots(read):
    [source] = read(
        KAFKA + 'client = { sasl.password = "env:KAFKA_PASSWORD", ssl.key.location = "k" }'
    )
    assert source.client == {"sasl.password": "s3cret", "ssl.key.location": "k"}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("", "has no table [sources.NAME]"),
        ("[sources.q]", "sources.q.broker: expected one of kafka, nats"),
        ('[sources.q]\nbroker = "redis"', "sources.q.idle: this key is required"),
        (KAFKA + 'return-to = ["a"]', "did you mean return_to?"),
        (KAFKA + 'return_to = "a"', 'return_to: expected a list such as ["orders"]'),
        (KAFKA + 'return_to = { orders.eu = "a" }', "a name with a dot is in quotes"),
        (KAFKA + 'fields = { mesage = "why" }', "did you mean message?"),
        (KAFKA + 'fields = { body = "data" }', "fields.body: expected a path"),
        (KAFKA + 'fields = { ignore = "host" }', "fields.ignore: expected a list"),
        (KAFKA + 'drop_headers = "x-retries"', "drop_headers: expected a list"),
        (KAFKA + 'start_at = "2026-01-31T12:00:00"', "expected a time with its offset"),
        (KAFKA.replace('"dlt"', '"^("'), "from: is not a regular expression"),
        (KAFKA.replace('"dlt"', "[]"), "from: expected a topic, a list"),
        (KAFKA.replace('"dlt"', '["a", "b"]') + 'return_to = ["b"]', "names the source itself"),
        (KAFKA + 'return_to = ["dlt"]', "return_to: names the source itself"),
        (KAFKA + "window = 5", "window: expected a duration with its unit"),
        (KAFKA + 'window = "0s"', "more than 0 seconds, and at most 30 days"),
        (KAFKA + 'retry_within = "6M"', "minutes or months"),
        (KAFKA + 'allow_compacted = "yes"', "expected true or false"),
        (KAFKA + 'client = { a = "env:NOT_SET" }', "client.a: the variable NOT_SET is not set"),
    ],
)
def test_a_mistake_is_named_with_its_key(read, text, words):
    with pytest.raises(ConfigurationError) as raised:
        read(text)
    assert words in str(raised.value)


@pytest.mark.parametrize(
    "line",
    [
        'url = "amqp://rdq:hunter2@host/"',
        'url = "amqp://rdq:hunter2/# x@host/"',
        'url = "redis://host?password=hunter2"',
        'url = "nats://a,nats://hunter2@b"',
        'client = { "sasl.password" = "hunter2" }',
        'client = { ssl.key.pem = "hunter2" }',
        'client = { aws_secret_access_key = "hunter2" }',
        'client = { proxy = "http://rdq:hunter2@host" }',
    ],
)
def test_a_password_in_the_file_is_refused_and_not_repeated(read, line):
    with pytest.raises(ConfigurationError, match="must not contain a password") as raised:
        read(f'[sources.q]\nbroker = "kafka"\n{line}')
    assert "hunter2" not in str(raised.value)


def test_a_missing_extra_is_named(read, monkeypatch):
    monkeypatch.delitem(sys.modules, "rdq_brokers.adapters.kafka", raising=False)
    monkeypatch.setitem(sys.modules, "confluent_kafka", None)
    with pytest.raises(ConfigurationError, match=r"pip install .+\[kafka\]"):
        read(KAFKA)


@pytest.mark.parametrize(
    ("url", "error", "expected"),
    [
        ("amqp://rdq:p%40ssword@host", "refused p@ssword", "refused [hidden]"),
        ("amqp://rdq:pw@host", "amqp://rdq:pw@host is upwards", "amqp://[hidden]@host is upwards"),
        (
            "amqp://rdq:one/two@host",
            "Port is not a number: 'one'",
            "Port is not a number: '[hidden]'",
        ),
        ("host", "token='t0ken\\'s\"' \0", "token='[hidden]' \ufffd"),
    ],
)
def test_credentials_are_removed_from_errors(url, error, expected):
    source = Source("q", "rabbitmq", url, "dlq", client={"token": "t0ken's\""})
    assert credentials.described(source, ValueError(error)) == expected
    assert credentials.address(source) in ("amqp://host", "host")


@pytest.mark.parametrize("queue", ["http://127.0.0.1:9/1/work", "arn:aws:sqs:us-east-1:1:work"])
@pytest.mark.parametrize(
    "lines",
    [
        'from = "QUEUE"',
        'from = "dlq"\nreturn_to = ["QUEUE"]',
        'from = "dlq"\nreturn_to = { work = "QUEUE" }',
        'from = "dlq"\nreturn_to = { "QUEUE" = "work" }',
    ],
)
def test_who_gives_the_url_or_arn_of_a_queue_is_asked_for_its_name(read, lines, queue):
    with pytest.raises(ConfigurationError, match="expected the name of a queue"):
        read('[sources.q]\nbroker = "sqs"\n' + lines.replace("QUEUE", queue))
