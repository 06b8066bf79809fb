"""Every setting is stored and read back, whichever way it comes in and goes out.

The database says which settings there are, so a new one fails here until it has an example, and
until every interface knows it. HTTP only reads settings: no route changes one.
"""

import json
import re
from collections.abc import Callable, Iterator
from typing import Any
from uuid import uuid4

import pytest
from click.testing import CliRunner
from psycopg.types.json import Jsonb

from rdq_admin.cli.program import main
from tests.support.browsers import ENVIRONMENT, visitor
from tests.support.commands import ROOT
from tests.support.servers import Api, Site

Settings = dict[str, Any]

EXAMPLES: Settings = {
    "max_attempts": 11,
    "ambiguous_attempts": 12,
    "vanish_limit": 13,
    "max_releases": 14,
    "backoff_base": "00:00:15",
    "backoff_factor": 1.5,
    "backoff_cap": "00:16:00",
    "ladder": ["00:00:17", "00:18:00"],
    "jitter": 0.25,
    "handlers": {"refund": {"max_attempts": 34, "backoff_base": "00:00:35"}},
    "lease": "00:00:19",
    "handler_timeout": "00:00:20",
    "give_up_after": "21:00:00",
    "error_rules": [{"match": "Bug*", "class": "PERMANENT"}],
    "keep_succeeded": "22:00:00",
    "keep_dead": "23:00:00",
    "max_payload_bytes": 2400,
    "on_version_mismatch": "dead",
    "notify": False,
    "max_running": 25,
    "lane_by": "handler",
    "lane_max_running": 26,
    "lane_per_second": 2.75,
    "lane_burst": 28,
    "lane_quantum": 29,
    "lane_weight": 30,
    "lane_order": "strict",
    "lane_on_dead": "park",
    "breaker": {"share": 0.75, "sample": 7, "cooldown": "00:00:31", "cap": "00:32:00", "probes": 3},
    "redact": ["$.card"],
    "dedupe_while": "live",
    "recover": {"every": "00:33:00", "within": "10:00:00"},
    "on_dead": {"queue": "alerts", "handler": "refund"},
    "on_event": {"queue": "alerts", "handler": "chat", "console_url": "https://rdq.example.com"},
}
"""For each setting, a value that is not its default, as ``rdq.queue_settings`` shows it."""

ENDPOINT: Settings = {
    "url": "https://example.com/hook",
    "timeout": "00:00:07",
    "headers": {"x-team": "payments"},
    "secret": "env:HOOK_SECRET",
    "response_rules": [{"status": "404", "class": "TRANSIENT"}],
}


@pytest.fixture(scope="module", autouse=True)
def defaults(site: Site) -> Settings:
    """The settings of a new queue, which is also the one that the examples send events to."""
    site.value("select rdq.create_queue('alerts')")
    return stored(site, "alerts")


@pytest.fixture(scope="module")
def api(site: Site) -> Iterator[Api]:
    with site.serve(env=ENVIRONMENT) as api:
        yield api


@pytest.fixture(scope="module")
def lane_examples(site: Site) -> Settings:
    keys = site.value("select array_agg(key) from rdq._setting_definitions() where per_lane")
    return {key.removeprefix("lane_"): EXAMPLES[key] for key in keys}


def stored(site: Site, queue: str) -> Settings:
    return dict(site.value("select settings from rdq.queue_settings where queue = %s", queue))


def stored_for_lane(site: Site, queue: str) -> Settings:
    return dict(site.value("select own_settings from rdq.lane_status(%s, 'acme')", queue))


def audited(site: Site, queue: str, column: str) -> Settings:
    newest = f"select {column} from rdq.audit where queue = %s order by id desc limit 1"
    return only_settings(site.value(newest, queue))


def only_settings(row: Settings) -> Settings:
    return {key: row[key] for key in EXAMPLES if key in row}


def in_seconds(value: Any) -> Any:
    """Return a value with its intervals in seconds, as the command line and REST show them."""
    if isinstance(value, list):
        return [in_seconds(each) for each in value]
    if isinstance(value, str) and re.fullmatch(r"\d+:\d\d:\d\d", value):
        hours, minutes, seconds = map(int, value.split(":"))
        return (hours * 60 + minutes) * 60 + seconds
    return value


def command(site: Site, *words: str) -> str:
    done = CliRunner().invoke(main, [*words, "--dsn", site.dsn], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    return done.stdout


def assignments(settings: Settings) -> list[str]:
    return [f"{key}={json.dumps(value)}" for key, value in settings.items()]


def toml(value: Any) -> str:
    """TOML has no null, so such a key is left out."""
    if isinstance(value, dict):
        pairs = [f"{key} = {toml(each)}" for key, each in value.items() if each is not None]
        return "{" + ", ".join(pairs) + "}"
    return f"[{', '.join(map(toml, value))}]" if isinstance(value, list) else json.dumps(value)


def apply(site: Site, **tables: Settings) -> None:
    file = site.folder / "rdq.toml"
    file.write_text("\n".join(f"{name} = {toml(table)}" for name, table in tables.items()))
    command(site, "apply", "--config", str(file))


def by_sql(site: Site, verb: str, queue: str, settings: Settings) -> None:
    site.value(f"select rdq.{verb}_queue(%s, %s)", queue, Jsonb(settings))


def by_command(site: Site, verb: str, queue: str, settings: Settings) -> None:
    command(site, "queue", verb, queue, *assignments(settings))


def by_file(site: Site, _verb: str, queue: str, settings: Settings) -> None:
    # A file leaves these alone unless it names them.
    usual = {"handlers": {}, "redact": [], "dedupe_while": "waiting", "lane_order": "free"}
    apply(site, queues={queue: settings | {key: settings[key] or usual[key] for key in usual}})


def test_every_setting_has_an_example_that_is_not_its_default(site: Site, defaults: Settings):
    keys = site.value("select array_agg(key) from rdq._setting_definitions()")
    assert sorted(EXAMPLES) == sorted(keys) == sorted(defaults)
    assert [key for key in keys if EXAMPLES[key] == defaults[key]] == []
    for setting, key in site.db.execute(
        "select setting, key from rdq._nested_setting_definitions()"
    ):
        usual = stored(site, site.queue(**{setting: {}}))
        assert EXAMPLES[setting][key] != usual[setting][key]


def test_every_setting_is_in_the_manual(defaults: Settings):
    page = (ROOT / "docs/reference/configuration.md").read_text("utf-8")
    first_column = " ".join(re.findall(r"(?m)^\|([^|]*)", page))
    assert [key for key in defaults if f"`{key}`" not in first_column] == []


def test_each_setting_changes_alone_and_is_audited(site: Site, defaults: Settings):
    queue = site.queue(**EXAMPLES)
    for key, example in EXAMPLES.items():
        without = EXAMPLES | {key: defaults[key]}
        by_sql(site, "alter", queue, {key: None})
        assert stored(site, queue) == audited(site, queue, "after") == without
        by_sql(site, "alter", queue, {key: example})
        assert stored(site, queue) == audited(site, queue, "after") == EXAMPLES
        assert audited(site, queue, "before") == without


@pytest.mark.parametrize("write", [by_sql, by_command, by_file])
def test_every_setting_is_created_reset_and_altered(
    site: Site, defaults: Settings, write: Callable[[Site, str, str, Settings], None]
):
    queue = f"q{uuid4().hex}"
    write(site, "create", queue, EXAMPLES)
    assert stored(site, queue) == audited(site, queue, "after") == EXAMPLES
    write(site, "alter", queue, dict.fromkeys(EXAMPLES))
    assert stored(site, queue) == defaults
    write(site, "alter", queue, EXAMPLES)
    assert stored(site, queue) == EXAMPLES


def test_the_command_line_shows_every_setting(site: Site):
    shown = json.loads(command(site, "queue", "show", site.queue(**EXAMPLES), "--json"))
    assert only_settings(shown) == {key: in_seconds(value) for key, value in EXAMPLES.items()}


def test_rest_shows_every_setting(site: Site, api: Api):
    shown = api.client("viewer").get(f"/v1/queues/{site.queue(**EXAMPLES)}").json()
    assert only_settings(shown) == {key: in_seconds(value) for key, value in EXAMPLES.items()}


def test_the_console_shows_every_setting(site: Site, api: Api):
    browser = visitor(api, "viewer")
    usual, shown = (
        dict(re.findall(r"<dt>(\w+)</dt><dd>(.*?)</dd>", browser.get(f"/queues/{queue}").text))
        for queue in (site.queue(), site.queue(**EXAMPLES))
    )
    assert [key for key in EXAMPLES if shown.get(key) in (None, usual.get(key))] == []


def test_every_setting_of_a_lane_is_set_shown_and_reset(
    site: Site, api: Api, lane_examples: Settings
):
    queue = site.queue()
    command(site, "lane", "set", queue, "acme", *assignments(lane_examples))
    assert stored_for_lane(site, queue) == lane_examples
    [shown] = api.client("viewer").get("/v1/lanes", params={"queue": queue}).json()["items"]
    assert shown["own_settings"] == lane_examples
    command(site, "lane", "set", queue, "acme", "--reset")
    assert stored_for_lane(site, queue) == {}


def test_another_node_gets_every_setting_of_a_queue_its_lane_and_its_endpoint(
    site: Site, lane_examples: Settings
):
    queue = site.queue(**EXAMPLES)
    apply(site, lanes={queue: {"acme": lane_examples}}, endpoints={queue: {"hook": ENDPOINT}})
    read = "select kind, lane, content from rdq._operator_state() where queue = %s"
    state = site.db.execute(f"{read} order by kind <> 'queue'", [queue]).fetchall()
    site.value("select rdq.drop_queue(%s)", queue)
    assert audited(site, queue, "before") == EXAMPLES

    for kind, lane, content in state:
        site.value("select rdq._adopt(%s, %s, %s, %s)", kind, queue, lane, Jsonb(content))

    assert stored(site, queue) == EXAMPLES
    assert stored_for_lane(site, queue) == lane_examples
    endpoint = "select to_jsonb(e) - 'created_at' from rdq.endpoint e where queue = %s"
    assert site.value(endpoint, queue) == {"queue": queue, "handler": "hook", **ENDPOINT}
