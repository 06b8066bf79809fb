"""The pages of tasks, dead letters, queues and lanes; the search, the audit and the exports."""

import csv
import json
import re
import subprocess
from html import unescape
from typing import Any

import httpx
import pytest
from click.testing import CliRunner
from psycopg.types.json import Jsonb

from rdq_admin.cli import main
from tests.support.browsers import ENVIRONMENT, Tabs, visitor, words
from tests.support.crowds import submit_crowd
from tests.support.forms import Forms, send
from tests.support.letters import ERROR, fail_next, letter, stored
from tests.support.servers import Api, Site
from tests.support.waiting import wait_until

HOSTILE = "<img src=x onerror=alert(1)>\u202e\x1b'\"" + "w" * 150


def pages(client: httpx.Client, address: str) -> list[httpx.Response]:
    found = [client.get(address)]
    while link := re.search(r'rel="next" href="([^"]+)"', found[-1].text):
        found.append(client.get(unescape(link[1])))
    return found


def ids(kind: str, found: list[httpx.Response]) -> list[str]:
    return [key for page in found for key in re.findall(rf' id="{kind}-([^"]+)"', page.text)]


@pytest.fixture(scope="module")
def tour(site: Site) -> list[str]:
    """The address of each page, with a stranger's text wherever one can stand."""
    queue, submit = site.queue(), "select rdq.submit(%s, 'h', %s::text, lane => %s, headers => %s)"
    task = site.value(submit, queue, HOSTILE, HOSTILE, Jsonb({"note": HOSTILE}))
    fail_next(site, queue)
    site.value("select rdq.redrive(%s, reason => %s)", task, HOSTILE)
    fail_next(site, queue, type=HOSTILE, message=HOSTILE, stack=HOSTILE)
    site.value("select rdq.pause_lane(%s, %s, %s)", queue, HOSTILE, HOSTILE)
    site.value("select rdq.runner_seen(%s, %s, '1', %s, null, 4)", *[HOSTILE] * 3)
    return [
        *(f"/tasks/{task}{rest}" for rest in ("", "/edit", "/compare?old=1&new=2")),
        f"/tasks/{site.value(submit, queue, '', HOSTILE, None)}",
        f"/queues/{queue}",
        f"/lanes?{httpx.QueryParams(queue=queue, lane=HOSTILE)}",
        *(f"/{path}?queue={queue}" for path in ("dead-letters", "lanes", "audit")),
        *("/search?term=onerror", "/queues", "/runners", "/doctor"),
    ]


def test_the_doctor_links_dead_letters_to_their_causes(console: Api, site: Site) -> None:
    queue, ada = site.queue(), visitor(console, "operator")
    site.value("select rdq.submit(%s, 'h', 'x'::text)", queue)
    fail_next(site, queue)
    wait_until(lambda: f'href="/causes?queue={queue}"' in ada.get("/doctor").text)


def test_what_a_page_prints_can_be_run(console: Api, site: Site, tour: list[str]) -> None:
    ada = visitor(console, "operator")
    for address in tour:
        foot = ada.get(address).text.partition('id="ran"')[2]
        sql, commands = map(unescape, re.findall(r"<pre[^>]*>(.*?)</pre>", foot, re.DOTALL))
        site.db.execute(sql)
        for command in commands.splitlines():
            result = CliRunner().invoke(main, _split(command)[1:], env={"RDQ_DSN": site.dsn})
            assert result.exit_code in (0, 8), (command, result.output)


def _split(command: str) -> list[str]:
    """Split as a shell does. shlex does not know $'…', in which odd names are quoted."""
    printed = subprocess.check_output(["bash", "-c", f"printf '%s\\0' {command}"], text=True)
    return printed.split("\0")[:-1]


def test_a_viewer_gets_no_payload_and_no_button(console: Api, site: Site, tour: list[str]) -> None:
    victor, task = visitor(console, "viewer"), letter(site, site.queue(), b'"s3cret"')
    for address in (*tour, f"/tasks/{task}"):
        page = victor.get(address)
        assert not re.search('method="post"|/edit"|/new|s3cret|id="payload"', _main(page)), address
    assert victor.get(f"/tasks/{task}/payload").status_code == 403
    assert "payloads that you may not see" in words(found := victor.get("/search?term=s3cret"))
    assert task not in found.text
    for action in ("redrive", "edit", "skip", "cancel", "purge"):
        assert victor.post(f"/tasks/{task}/{action}", data={"if_life": 0}).status_code == 403


def _main(page: httpx.Response) -> str:
    """Return a page's own part, without the form of the search, which changes nothing."""
    main = page.text.partition("<main")[2].partition("</main>")[0]
    return main.replace('role="search" method="post"', "")


def test_links_work_under_a_prefix_on_a_read_only_server(site: Site, tour: list[str]) -> None:
    with site.serve("--prefix=/rdq", "--read-only", env=ENVIRONMENT) as server:
        ada = visitor(server, "operator")
        html = "".join(_main(ada.get(f"/rdq{address}")) for address in tour)
        assert 'method="post"' not in html
        assert not re.search('(href|action)="(?!/rdq/)', html)
        for link in set(re.findall(r'href="([^"]+)"', html)):
            answer = ada.get(unescape(link))
            assert (answer.status_code, 'class="problem"' in answer.text) == (200, False), link


def test_a_hidden_queue_is_absent(console: Api, tour: list[str]) -> None:
    stranger = visitor(console, "operator", queues=["other"])
    assert {stranger.get(address).status_code for address in tour[:6]} == {404}
    for address in ("/dead-letters", "/lanes", "/audit", "/queues", "/search?term=onerror"):
        assert 'class="card empty"' in stranger.get(address).text, address


def test_a_payload_is_shown_exactly_or_only_downloaded(console: Api, site: Site) -> None:
    ada, queue = visitor(console, "inspector"), site.queue()
    task = letter(site, queue, b'{"n":12345678901234567890.10}')
    assert '{ "n": 12345678901234567890.10 }' in words(ada.get(f"/tasks/{task}"))
    assert "7b 22 6e" in ada.get(f"/tasks/{task}?view=hex").text
    assert "fff0  ff 00" in ada.get("/tasks/" + letter(site, queue, b"\xff\0" * 2**15)).text
    task = letter(site, queue, large := b"<script>" * 9000, "text/html")
    assert "too large to show" in ada.get(f"/tasks/{task}").text
    file = ada.get(f"/tasks/{task}/payload")
    assert (file.content, file.headers["content-type"]) == (large, "application/octet-stream")
    assert file.headers["content-disposition"].startswith("attachment")
    assert file.headers["x-content-type-options"] == "nosniff"
    assert "sandbox" in file.headers["content-security-policy"]


def test_ten_thousand_attempts_come_in_pages(console: Api, site: Site) -> None:
    ada, queue = visitor(console, "inspector"), site.queue()
    task = site.value("select rdq.submit(%s, 'h', '')", queue)
    fail_next(site, queue)
    site.db.execute(
        "insert into rdq.attempt select c.* from rdq.attempt a, generate_series(2, 10000) n,"
        " jsonb_populate_record(a, jsonb_build_object('attempt_no', n, 'stack', 'line ' || n)) c"
        " where a.task_id = %s",
        [task],
    )
    assert ids("attempt", [ada.get(f"/tasks/{task}")]) == [*map(str, range(10000, 9980, -1))]
    assert ids("attempt", pages(ada, f"/tasks/{task}?before=46")) == [*map(str, range(45, 0, -1))]
    compared = ada.get(f"/tasks/{task}/compare?old=2&new=9000").text
    assert re.findall("<mark>(.*?)</mark>", compared) == ["2", "9000"]
    assert ada.get(f"/tasks/{task}/compare?old=2&new=10001").status_code == 404


def test_a_late_report_is_shown(console: Api, site: Site) -> None:
    ada, queue = visitor(console, "operator"), site.queue()
    task = site.value("select rdq.submit(%s, 'h', 'x')", queue)
    token = site.value("select claim_token from rdq.claim(array[%s], 'slow')", queue)
    assert "somebody cancelled it" in words(send(ada, ada.get(f"/tasks/{task}"), "cancel"))
    site.value("select rdq.report(array[%s], array[%s], array[null::jsonb])", task, token)
    assert "the worker reported succeeded" in words(ada.get(f"/tasks/{task}"))


def test_a_stale_page_neither_redrives_nor_purges(console: Api, site: Site) -> None:
    ada, task = visitor(console, "operator"), letter(site, queue := site.queue())
    stale = ada.get(f"/tasks/{task}")
    assert "waits for a worker" in words(send(ada, stale, "redrive", reason="fixed"))
    fail_next(site, queue)
    for action in ("redrive", "purge"):
        assert re.search("redriven by ada .*“fixed”", words(send(ada, stale, action)))
    assert stored(site, task)[0] == "DEAD"


def test_a_redriven_task_is_followed_to_its_end(console: Api, site: Site, tabs: Tabs) -> None:
    page, task = tabs.open(console, site.role("operator")), letter(site, queue := site.queue())
    page.goto(f"/tasks/{task}")
    page.get_by_text("Redrive…").press("Enter")
    page.get_by_role("button", name="Redrive this task").press("Enter")
    page.get_by_text("Why it waits").wait_for()
    fail_next(site, queue, message="still no rate")
    page.locator("#death", has_text="still no rate").wait_for()
    assert page.locator("form[action$=redrive] [name=if_life]").input_value() == "1"


def test_a_strict_lane_leads_to_the_letter_that_can_be_skipped(console: Api, site: Site) -> None:
    ada, queue = visitor(console, "operator"), site.queue(lane_order="strict")
    head, second = (site.value("select rdq.submit(%s, 'h', '', lane => 'a')", queue) for _ in "12")
    fail_next(site, queue)
    assert f'href="/tasks/{head}"' in ada.get(f"/tasks/{second}").text
    skipped = send(ada, ada.get(f"/tasks/{head}"), "skip")
    assert "skip" not in Forms(skipped).found
    assert send(ada, skipped, "redrive").status_code == 409
    assert send(ada, skipped, "redrive", out_of_order="yes").status_code == 200


def test_pauses_and_resumes_are_audited_with_their_reasons(console: Api, site: Site) -> None:
    ada, queue = visitor(console, "operator"), site.queue()
    site.value("select rdq.submit(%s, 'h', 'x', lane => %s)", queue, "a/\nb")
    for address in (f"/queues/{queue}", f"/lanes?queue={queue}&lane=a/%0Ab"):
        paused = send(ada, ada.get(address), "pause", reason="Bank down", minutes="5")
        assert "Bank down" in words(paused)
        assert "pause" in Forms(send(ada, paused, "resume", reason="Bank up")).found
    audit = ada.get(f"/audit?queue={queue}&actor=ada")
    assert re.findall(r"Reason Bank (\w+)", words(audit)) == ["up", "down"] * 2


def test_lists_have_every_row_once(console: Api, site: Site) -> None:
    ada, queue = visitor(console, "viewer"), site.queue()
    letter(site, queue, count=100)
    site.value("select rdq.pause_queue(%s, n::text) from generate_series(1, 100) n", queue)
    for kind, address in (
        ("task", f"/dead-letters?queue={queue}"),
        ("task", f"/queues/{queue}?status=DEAD"),
        ("audit", f"/audit?queue={queue}&action=pause_queue"),
    ):
        found = pages(ada, address)
        assert (len(found), len(ids(kind, found)), len(set(ids(kind, found)))) == (2, 100, 100)


def test_a_search_goes_straight_to_a_key_or_says_how_far_it_got(console: Api, site: Site) -> None:
    queue = site.queue()
    ada, task = visitor(console, "inspector", queues=[queue]), letter(site, queue, b"needle")
    cause = site.value("select fingerprint from rdq.dead_letters where queue = %s", queue)
    for term, path in ((f" {task} ", f"/tasks/{task}"), (cause[:12], f"/causes/{cause}")):
        assert ada.get("/search", params={"term": term}).url.path == path
    submit_crowd(site.db, queue, 1000, error=ERROR)
    first, *_, last = pages(ada, "/search?term=needle&status=DEAD")
    assert re.search("Nothing found so far .* It has not read everything", words(first))
    assert "are kept" not in words(first)
    assert f"/tasks/{task}" in last.text
    assert "there are no more" in words(last)


def test_an_export_has_no_formulas(console: Api, site: Site) -> None:
    ada, queue = visitor(console, "inspector"), site.queue()
    letter(site, queue, type="@SUM(A1)", message=' =1+1;-2\n"é"')
    cause = site.value("select fingerprint from rdq.dead_letters where queue = %s", queue)
    letter(site, queue)
    text = ada.get(f"/causes/{cause}/export.csv").content.decode("utf-8-sig")
    [row] = csv.DictReader(text.splitlines())
    assert (row["error_type"], row["message"]) == ("'@SUM(A1)", "' =1+1;'-2\\n\"é\"")
    assert ada.get(f"/causes/{cause}/export.ndjson").json()["error_type"] == "@SUM(A1)"
    assert ada.get("/dead-letters/export.csv?queue=misspelt").status_code == 404


def test_an_export_is_whole_or_fails_and_holds_no_connection(console: Api, site: Site) -> None:
    ada, queue = visitor(console, "viewer"), site.queue()
    submit_crowd(site.db, queue, 1001, error=ERROR)
    address = f"/dead-letters/export.ndjson?queue={queue}"
    assert len({json.loads(line)["task_id"] for line in ada.get(address).iter_lines()}) == 1001
    # More than the buffers of the sockets hold: JSON needs six bytes for each of these characters.
    submit_crowd(
        site.db, queue, 3000, error=ERROR | {"message": "\x01" * 1000, "type": "\x01" * 200}
    )
    lines: list[Any] = []
    with ada.stream("GET", address) as slow:
        pool = "rdq_server_pool"
        wait_until(lambda: console.metric(f"{pool}_idle") == console.metric(f"{pool}_connections"))
        site.revoke(site.roles[-1], "viewer")
        with pytest.raises(httpx.RemoteProtocolError):
            lines.extend(slow.iter_lines())
    assert "This export is incomplete" in lines[-1]
