"""Every route of the console, for every kind of visitor. A new route is tested by itself."""

import re

import httpx
import pytest
from psycopg.types.json import Jsonb

from rdq_server.console import MODULES
from rdq_server.console.pages import sessions
from tests.support.browsers import ENVIRONMENT, visitor
from tests.support.letters import fail_next, letter
from tests.support.servers import Api, Site

ROUTES = [name for module in MODULES if module is not sessions for name in module.ROUTES]
POSTS = {name for name in ROUTES if name.startswith("POST")}
ACTIONS = POSTS - {"POST /search"}
ERASURE = {"GET /erase", "GET /erase/done"}
FOR_ADMINS = {"POST /erase", "POST /erase/confirm"}
FOR_OPERATORS = ACTIONS | ERASURE | {name for name in ROUTES if name.endswith(("/new", "/edit"))}
FOR_INSPECTORS = FOR_OPERATORS | {"GET /tasks/{task_id}/payload"}
# The archive is empty, and only an admin sees the dead letter whole.
EMPTY = {"GET /archive/export.jsonl"}
EXPORTS = EMPTY | {"GET /dead-letters/export.jsonl"}
PAYLOAD = b'{"name": "secret-payload", "card": "secret-card"}'


class Target:
    """A queue with an edited dead letter and a run. Each secret names its place."""

    def __init__(self, site: Site) -> None:
        self.site, self.queue = site, site.queue(redact=["$.card"])
        site.value("select rdq.set_lane(%s, 'a', %s)", self.queue, Jsonb({"weight": 2}))
        start = "select run_id from rdq.start_run('redrive', %s, %s)"
        arguments = Jsonb({"queue": self.queue}), Jsonb({"reason": "secret-queue"})
        self.path = {
            "queue": self.queue,
            "verb": "redrive",
            "control": "cancel",
            "run_id": site.value(start, *arguments),
            "task_id": (task := letter(site, self.queue, PAYLOAD, message="secret-queue")),
        }
        site.value("select rdq.redrive(%s, patch => %s)", task, '{"card": "secret-card 2"}')
        fail_next(site, self.queue, message="secret-queue")
        cause = "select fingerprint from rdq.dead_letters where queue = %s"
        self.path["fingerprint"] = site.value(cause, self.queue)

    def ask(self, client: httpx.Client, route: str) -> httpx.Response:
        """Ask for a page, or send a form that has all that any action needs."""
        method, path = route.format(**self.path).split()
        if method == "GET":
            return client.get(path, params={"term": "secret"} if path == "/search" else None)
        form = {"queue": self.queue, "lane": "a", "until": "2999-01-01", "seen_at": "2999-01-01"}
        form |= {"if_life": "1", "expected": "1", "reason": "why", "payload": '{"a": 1}'}
        return client.post(path, data=form)

    def tour(self, client: httpx.Client) -> tuple[set[str], set[str]]:
        """Return the routes that refuse a visitor, and the secrets shown. Nothing may change."""
        changes = "select count(*) from rdq.audit_log"
        before = self.site.value(changes)
        answers = {route: self.ask(client, route) for route in ROUTES}
        assert self.site.value(changes) == before
        for route, answer in answers.items():
            assert "The server has failed" not in answer.text, route
            assert "default-src 'none'" in answer.headers["content-security-policy"], route
            assert answer.headers["cache-control"] == "no-store", route
        refused = {
            route
            for route, answer in answers.items()
            if answer.status_code in (401, 403, 404) or answer.url.path == "/sign-in"
        }
        return refused, set(re.findall(r"secret-(\w+)", "".join(a.text for a in answers.values())))


@pytest.fixture(scope="module")
def target(site: Site) -> Target:
    return Target(site)


def test_strangers_and_roles_that_may_not_look_get_nothing(console: Api, target: Target) -> None:
    stranger = visitor(console)
    stranger.cookies.clear()
    stranger.headers["authorization"] = f"Bearer {console.site.token(console.site.role('admin'))}"
    for client in (stranger, visitor(console), visitor(console, "producer", "worker")):
        assert target.tour(client) == (set(ROUTES), set())


@pytest.mark.parametrize(
    ("capability", "refused", "secrets"),
    [
        ("admin", POSTS, {"queue", "payload", "card"}),
        ("operator", POSTS | ERASURE, {"queue", "payload"}),
        ("inspector", FOR_OPERATORS, {"queue", "payload"}),
        ("viewer", FOR_INSPECTORS, {"queue"}),
    ],
)
def test_a_capability_shows_its_share_of_its_own_queues_and_no_other_site_can_use_it(
    console: Api, target: Target, capability: str, refused: set[str], secrets: set[str]
) -> None:
    client = visitor(console, capability, queues=[target.queue])
    if capability in ("admin", "operator"):
        client.headers["sec-fetch-site"] = "same-site"
    assert target.tour(client) == (refused | (EMPTY if "card" in secrets else EXPORTS), secrets)
    refused, secrets = target.tour(visitor(console, capability, queues=[console.site.queue()]))
    named = {name for name in ROUTES if re.search("{(?!verb)", name) and "export" not in name}
    assert refused >= (ACTIONS - FOR_ADMINS) | named
    assert not secrets


def test_the_admin_of_one_queue_is_only_a_viewer_of_another(console: Api, target: Target) -> None:
    client = visitor(console, "admin", queues=[console.site.queue()])
    console.site.grant(console.site.roles[-1], "viewer")
    refused = FOR_INSPECTORS - {
        name for name in ROUTES if name.startswith("GET") and "/new" in name
    }
    assert target.tour(client) == ((refused - FOR_ADMINS - ERASURE) | EXPORTS, {"queue"})


def test_a_read_only_console_changes_nothing_and_cors_is_for_the_api_alone(
    site: Site, target: Target
) -> None:
    origin = "https://shop.example"
    with site.serve("--read-only", "--cors-origin", origin, env=ENVIRONMENT) as api:
        client = visitor(api, "admin")
        assert target.tour(client)[0] == FOR_OPERATORS | EMPTY
        for path, allowed in (("/v1/me", origin), ("/audit", None)):
            headers = client.get(path, headers={"origin": origin}).headers
            assert headers.get("access-control-allow-origin") == allowed


def test_an_operator_is_refused_no_action_but_the_erasure(console: Api) -> None:
    for route in ACTIONS:
        own = Target(console.site)
        answer = own.ask(visitor(console, "operator", queues=[own.queue]), route)
        assert answer.status_code in ((403,) if route in FOR_ADMINS else (200, 409)), route


def test_updates_end_with_the_right_to_them(console: Api) -> None:
    client, target = visitor(console, "viewer"), Target(console.site)
    with client.stream("GET", "/runs", headers={"accept": "text/event-stream"}) as answer:
        data = (line for line in answer.iter_lines() if line.startswith("data"))
        assert target.queue in next(data)
        console.site.revoke(console.site.roles[-1], "viewer")
        assert list(data)[-1] == 'data: "no rights"'
