"""Every form comes back with what was typed, and no reload sends one again."""

import re
import secrets
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit
from uuid import uuid4

import pytest
from playwright.sync_api import Locator, Page, Request, expect
from starlette.responses import Response
from starlette.routing import compile_path

import rdq_server.console
from rdq_server.console import sent
from tests.support.browsers import ENVIRONMENT, Tabs, session, visitor, words
from tests.support.forms import fields, send
from tests.support.incidents import Incident, Outage
from tests.support.letters import letter, stored
from tests.support.servers import Api, Site

NO_TEXT = "a <b>reason</b>\0"
"""PostgreSQL cannot store it, so it is a mistake even in a form that takes any reason."""
LARGE = f'{{"note": "</textarea>{secrets.token_hex(30_000)}'
"""No cookie holds it, and it is no JSON."""
# How many forms each template has. Those of the macro `action` are known by their routes.
KNOWN = {
    "audit.html": 1,
    "base.html": 3,  # signing out, the palette, and the help, which sends nothing
    "compare.html": 1,
    "edit.html": 1,
    "erase.html": 2,
    "lanes.html": 1,
    "preview.html": 2,
    "search.html": 1,
    "send_again.html": 1,
    "sign_in.html": 1,
    "ui.html": 3,  # an action, the filter, and ticked letters
}


@dataclass
class Stop:
    """A form, by its page and its button, with what is typed and the field that must be marked."""

    address: str
    button: str
    typed: dict[str, str | bool] = field(default_factory=lambda: {"reason": NO_TEXT})
    wrong: str | None = None


def stops(site: Site) -> Iterator[Stop]:
    incident = Incident(site, 11)
    queue, own = incident.queue, site.queue()
    purge = f"/runs/purge/new?queue={queue}"
    yield Stop("/dead-letters", "Apply", {"queue": queue, "where": "a<"}, "where")
    yield Stop("/causes", "Apply", {"error_class": "PERMANENT", "since": "soon"}, "since")
    yield Stop("/audit", "Apply", {"actor": "ada", "task_id": "no id"}, "task_id")
    yield Stop("/lanes", "Apply", {"queue": "misspelt", "lane": "acme"}, "queue")
    yield Stop("/search", "Search", {"term": "é" * 600, "status": "DEAD"}, "term")
    yield Stop(f"/dead-letters?queue={queue}", "Purge ticked", {}, "task_ids")
    yield Stop(purge, "Preview these", {"handler": "No Name", "lane": "acme"}, "handler")
    yield Stop(purge, "Delete 11", {"number": "3", "reason": "old"}, "number")
    pace: dict[str, str | bool] = {"slow_start": False, "per_second": "0", "reason": "fixed"}
    yield Stop(incident.preview, "Start the", pace, "per_second")
    yield Stop(incident.preview, "Start the", {"to_queue": "misspelt"}, "to_queue")
    note: dict[str, str | bool] = {"note": "\n</textarea>", "ticket_url": "x", "state": "RESOLVED"}
    yield Stop(incident.cause, "Save the note", note, "ticket_url")
    lane = f"/lanes?queue={queue}&lane=acme"
    incident.value("select rdq.submit(%s, 'charge', 'x', lane => 'acme')")
    yield Stop(lane, "Pause this lane", {"minutes": "-5", "reason": "fraud"}, "minutes")
    incident.value("select rdq.pause_lane(%s, 'acme')")
    yield Stop(lane, "Resume this lane")
    yield Stop(f"/runs/{incident.start()}", "Change the pace", {"per_second": "0"}, "per_second")
    yield Stop(f"/queues/{queue}", "Pause this queue")
    incident.value("select rdq.pause_queue(%s)")
    yield Stop(f"/queues/{queue}", "Resume this queue")

    dead = letter(site, own, b'"kim@forms.example"')
    yield Stop(f"/tasks/{dead}/compare", "Compare", {"old": "1", "new": "9"}, "new")
    yield Stop(f"/tasks/{dead}/edit", "Review the change", {"payload": '{"a": '}, "payload")
    yield Stop(f"/tasks/{dead}/edit", "Review the change", {"payload": LARGE}, "payload")
    for verb in ("Redrive", "Archive", "Purge"):
        yield Stop(f"/tasks/{dead}", f"{verb} this task")
    site.value("select rdq.archive(%s::uuid)", dead)
    yield Stop(f"/tasks/{dead}", "Restore this task")
    waiting = letter(site, own, **{"class": "TRANSIENT", "retry_after": "600"})
    for verb in ("Retry", "Cancel"):
        yield Stop(f"/tasks/{waiting}", f"{verb} this task")
    strict = Incident(site, 1, lane_by="handler", lane_order="strict")
    head = strict.value("select task_id from rdq.dead_letters where queue = %s")
    yield Stop(f"/tasks/{head}", "Skip this task")
    outage = Outage(site, {None: 3})
    outage.value("select rdq.stop_recovery(%s, %s)", outage.fingerprint)
    yield Stop(outage.cause, "Resume this recovery")
    yield Stop("/erase", "Preview the erasure", {"term": "ab"}, "term")


def form_of(page: Page, button: str) -> Locator:
    return page.locator("main form").filter(has=page.locator("button", has_text=button))


def submit(page: Page, button: str, typed: dict[str, str | bool], is_large: bool = False) -> None:
    """Send a form, also with values that the browser itself would refuse."""
    form_of(page, button).evaluate(
        """(form, typed) => {
          form.noValidate = true;
          for (let menu = form; (menu = menu.parentNode.closest("details")); ) menu.open = true;
          for (const [name, value] of Object.entries(typed)) {
            form.elements[name][typeof value === "boolean" ? "checked" : "value"] = value;
          }
        }""",
        typed,
    )
    with page.expect_navigation() as navigation:
        form_of(page, button).locator("button", has_text=button).dispatch_event("click")
    assert navigation.value.request.method == ("POST" if is_large else "GET")


def check(page: Page, button: str, typed: dict[str, str | bool], wrong: str | None) -> None:
    form = form_of(page, button)
    assert form.locator("#mistake").is_visible(), (button, page.inner_text("main"))
    values, marked = form.evaluate(
        """(form, names) => [
          names.map((name) => form.elements[name]).map((each) => each.type === "checkbox" ? each.checked : each.value),
          [...document.querySelectorAll("[aria-invalid=true][aria-describedby~=mistake]")].map((each) => each.name),
        ]""",  # noqa: E501
        [*typed],
    )
    wanted = [
        each.replace("\0", "\ufffd") if isinstance(each, str) else each for each in typed.values()
    ]
    assert (values, marked) == (wanted, [wrong] if wrong else []), button


def test_every_form_comes_back_with_its_mistake_marked(site: Site, tabs: Tabs) -> None:
    with site.serve("--password-sign-in", env=ENVIRONMENT) as console:
        page = tabs.open(console, site.role("admin"), java_script_enabled=False)
        requests: list[Request] = []
        page.on("request", lambda request: requests.append(request))
        for stop in stops(site):
            page.goto(stop.address)
            submit(page, stop.button, stop.typed, is_large=LARGE in stop.typed.values())
            check(page, stop.button, stop.typed, stop.wrong)

        term = "kim@forms.example"
        submit(page, "Preview", {"term": term})
        confirmation: dict[str, str | bool] = {"keep": True, "number": "1", "reason": " "}
        submit(page, "for ever", confirmation)
        page.reload()
        check(page, "for ever", confirmation, "reason")
        page.goto("/search")
        submit(page, "Search", {"term": term})
        page.get_by_text("Erase a person's data").click()
        submit(page, "for ever", {"number": "1", "reason": "asked"})
        page.reload()
        expect(page.locator("h1")).to_contain_text("The erasure")
        page.go_back()
        assert term not in page.content()
        assert "forms.example" not in f"{[(r.url, r.headers) for r in requests]} {console.log}"

        page.locator(".me summary").click()
        page.get_by_text("Sign out").click()
        submit(page, "Sign in", {"name": "nobody", "password": "s3cret"})
        check(page, "Sign in", {"name": "nobody", "password": ""}, "password")

    posted = {urlsplit(each.url).path for each in requests if each.method == "POST"}
    routes = [name for module in rdq_server.console.MODULES for name in module.ROUTES]
    patterns = {name: compile_path(name.split()[1])[0] for name in routes if "POST" in name}
    assert [name for name, path in patterns.items() if not any(map(path.match, posted))] == []
    templates = Path(rdq_server.console.__file__).with_name("templates").iterdir()
    assert Counter(t.name for t in templates for _ in re.findall("<form", t.read_text())) == KNOWN


@pytest.mark.parametrize("button", ["Review the change", "Start the"])
def test_back_and_a_reload_neither_send_nor_lose_a_large_form(
    console: Api, tabs: Tabs, button: str
) -> None:
    site, incident = console.site, Incident(console.site, 1)
    task, page = letter(site, site.queue()), tabs.open(console, site.role("operator"))
    is_edit = button == "Review the change"
    name, text = ("payload", "\n" + LARGE) if is_edit else ("patch", LARGE)
    page.goto(f"/tasks/{task}/edit" if is_edit else incident.preview)
    submit(page, button, {name: text}, is_large=True)
    methods: list[str] = []
    page.on("request", lambda request: methods.append(request.method))
    check(page, button, {name: text}, name)
    page.goto("/runners")
    for step in (page.go_back, page.reload):
        step()
        check(page, button, {name: text}, name)
    assert set(methods) == {"GET"}
    assert (stored(site, task), incident.runs()) == (("DEAD", b'{"order": 42}'), [])

    page.locator(".me summary").click()
    with page.expect_navigation():
        page.get_by_text("Sign out").click()
    assert page.evaluate("sessionStorage.length") == 0


def test_a_large_form_outlasts_a_sign_in_in_another_tab(console: Api, tabs: Tabs) -> None:
    site, role = console.site, console.site.role("operator")
    page = tabs.open(console, role)
    page.goto(f"/tasks/{letter(site, site.queue())}/edit")
    page.context.clear_cookies()
    submit(page, "Review the change", {"payload": secrets.token_hex(2500)}, is_large=True)
    kept = page.input_value("[name=kept]")
    name, value = session(site, role)
    url = console.url.replace("http:", "https:")
    page.context.add_cookies([{"name": name, "value": value, "url": url, "secure": True}])
    page.reload()
    assert page.locator("[name=kept]").evaluate_all("all => all.map((one) => one.value)") == [kept]


def test_another_server_gives_a_form_back_but_only_to_its_sender(console: Api, site: Site) -> None:
    ada, bob = visitor(console, "operator"), visitor(console, "operator", actor="bob")
    task = letter(site, site.queue())
    refused = send(ada, ada.get(f"/tasks/{task}/edit"), "edit", payload="{mine")
    address, cookie = refused.url.raw_path.decode(), ada.cookies["rdq-forms"]
    with site.serve(env=ENVIRONMENT) as other:
        assert fields(ada.get(other.url + address), "edit")["payload"] == "{mine"
    for value in (cookie, cookie[:40], "é".encode().hex()):
        bob.cookies.set("rdq-forms", value)
        assert "no longer kept" in words(page := bob.get(address))
        assert "{mine" not in page.text


def test_the_cookie_and_a_long_address_fit_into_the_buffer_of_nginx(console: Api) -> None:
    ada = visitor(console, "operator")
    address = "/runs/purge/new?" + "&".join(f"task_ids={uuid4()}" for _ in range(36))
    for length in (100, 800, 1500):
        form = {"reason": secrets.token_hex(length)}
        headers = {"referer": console.url + address}
        answer = ada.post("/lanes/pause", data=form, headers=headers, follow_redirects=False)
        assert sum(len(b"%b: %b\r\n" % line) for line in answer.headers.raw) < 4000
        shown = ada.get(answer.headers["location"]) if answer.is_redirect else answer
        assert form["reason"] in shown.text


def test_a_form_ends_after_its_own_time_although_later_ones_prolong_the_cookie() -> None:
    old = sent.Sent("POST", "/erase", [("term", "kim")], at=int(time.time()) - sent.KEEP_SECONDS)
    new = sent.Sent("POST", "/search", [("term", "4711")])
    assert sent.kept(sent.cookie([new, old], Response())) == [new]
