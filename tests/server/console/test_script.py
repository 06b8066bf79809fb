"""The console in a real browser, with its script and without."""

import re

from playwright.sync_api import Page, expect

from tests.support.browsers import Tabs
from tests.support.incidents import Incident
from tests.support.inspection import shifts
from tests.support.servers import Api


def show(page: Page, visible: bool = True) -> None:
    """Hide the tab, or come back to it, which updates it at once."""
    page.evaluate(
        """value => {
          Object.defineProperty(document, "hidden", {value, configurable: true});
          document.dispatchEvent(new Event("visibilitychange"));
        }""",
        not visible,
    )


def test_three_clicks_without_script_lead_from_an_alert_to_a_slow_start(
    console: Api, tabs: Tabs
) -> None:
    incident, phone = Incident(console.site, 30), {"width": 320, "height": 640}
    page = tabs.open(
        console, console.site.role("operator"), java_script_enabled=False, viewport=phone
    )
    page.goto(incident.causes)
    for text in ("KeyError in charge", "Preview redrive of 30", "Start the redrive of 30"):
        page.get_by_text(text).click()
        assert page.evaluate("document.documentElement.scrollWidth") <= 320
    assert incident.runs("done") == [(10,)]
    expect(page.locator("[http-equiv=refresh]")).to_have_count(1)
    page.get_by_role("link", name="Stop refreshing").click()
    expect(page.locator("[http-equiv=refresh]")).to_have_count(0)


def test_a_redrive_halts_while_one_types_and_the_text_stays(console: Api, tabs: Tabs) -> None:
    incident, page = Incident(console.site, 30), tabs.open(console, console.site.role("operator"))
    run = incident.start()
    page.goto(f"/runs/{run}")
    page.get_by_text("Cancel…").click()
    reason = page.get_by_role("textbox", name="Reason")
    reason.fill("not fixed")
    incident.halt()
    expect(page.locator("#state")).to_contain_text("It has halted")
    expect(reason).to_have_value("not fixed")
    expect(reason).to_be_focused()
    page.keyboard.press("Escape")
    page.get_by_role("link", name="10", exact=True).click()
    expect(page.locator(".head")).to_contain_text("10 dead letters")


def test_new_deaths_move_nothing_and_widen_no_button_until_one_asks(
    console: Api, tabs: Tabs
) -> None:
    incident = Incident(console.site)
    page = tabs.open(
        console, console.site.role("operator"), viewport={"width": 1400, "height": 1200}
    )
    page.goto(incident.cause)
    for key in "jjx":
        page.keyboard.press(key)
    ticked, button = page.locator(".tick :checked"), page.locator("a.primary")
    task, address = ticked.input_value(), button.get_attribute("href")
    incident.happen(2)
    page.context.add_cookies([{"name": "rdq-action", "value": "count-anew", "url": console.url}])
    show(page)
    expect(page.locator(".value").first).to_have_text("5")
    assert (page.locator(".tick input").count(), button.get_attribute("href")) == (3, address)
    assert shifts(page) == []
    page.get_by_text("Page changed").click()
    expect(button).to_have_text("Preview redrive of 5")
    assert (page.locator(".tick input").count(), ticked.input_value()) == (5, task)
    page.get_by_text("Preview redrive of ticked").click()
    page.get_by_text("Start the redrive of 1").dblclick()
    expect(page.locator("h1")).to_have_text("Redrive of 1 task")
    assert incident.dead() == 4


def test_the_copied_sql_has_what_was_typed(console: Api, tabs: Tabs) -> None:
    incident, clipboard = Incident(console.site), ["clipboard-read", "clipboard-write"]
    page = tabs.open(console, console.site.role("operator"), permissions=clipboard)
    page.goto(incident.preview)
    page.get_by_label("At most").fill("2")
    page.get_by_text("SQL and command", exact=True).click()
    expect(page.locator("form .sql")).to_contain_text("--per-second 2")
    page.get_by_role("button", name="Copy as psql").click()
    assert incident.runs() == []
    console.site.db.execute(page.evaluate("navigator.clipboard.readText()"))
    assert incident.runs("options -> 'per_second'") == [(2,)]


def test_updates_stop_in_a_hidden_tab_and_say_when_one_is_signed_out(
    console: Api, tabs: Tabs
) -> None:
    page = tabs.open(console, role := console.site.role("viewer"))
    page.goto("/runs")
    show(page, False)
    expect(page.locator("#live")).to_contain_text("Paused")
    console.site.db.execute(f"alter role {role} nologin")
    show(page)
    expect(page.locator("#live")).to_have_text("Stale · signed out")


def test_keys_lead_around_until_they_are_turned_off(console: Api, tabs: Tabs) -> None:
    Incident(console.site)
    page = tabs.open(console, console.site.role("viewer"), timezone_id="Asia/Tokyo")
    page.goto("/runs")
    page.keyboard.type("/needle\n")
    page.wait_for_url("**/search?sent=*")
    expect(page.locator("main [name=term]")).to_have_value("needle")
    page.locator("h1").click()
    page.keyboard.type("gc")
    page.wait_for_url("**/causes")
    expect(page.locator("time").first).to_have_attribute("title", re.compile(r"GMT\+9"))
    page.keyboard.press("?")
    page.get_by_label("Show all times in UTC").check()
    page.get_by_label("Turn these keys off").check()
    page.reload()
    expect(page.locator("time").first).to_contain_text("UTC")
    page.keyboard.press("?")
    expect(page.locator("#help")).to_be_hidden()


def test_going_back_does_not_move_a_tick_to_another_task(console: Api, tabs: Tabs) -> None:
    incident, page = Incident(console.site), tabs.open(console, console.site.role("operator"))
    page.goto(f"/dead-letters?queue={incident.queue}")
    page.locator(".tick input").first.check()
    page.goto("/runners")
    incident.happen(1)
    page.go_back(wait_until="networkidle")
    assert not page.locator(".tick input").first.is_checked()
