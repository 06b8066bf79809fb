"""What the console offers to copy does the same in psql and in a shell."""

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, chdir, closing
from html import unescape
from pathlib import Path

import httpx
import pytest
from click.testing import CliRunner, Result
from psycopg.conninfo import make_conninfo

from rdq_admin.cli import main
from tests.admin.cli.doctor.conftest import primary, standby  # noqa: F401
from tests.runner.schema.ways import _binary
from tests.support import tours
from tests.support.browsers import ENVIRONMENT, visitor, words
from tests.support.forms import Forms
from tests.support.incidents import Incident
from tests.support.servers import PASSWORD, Api, Site
from tests.support.waiting import wait_until
from tests.support.warm_sessions import WarmSessions
from tools.postgres import Server

AWKWARD = """-it's 100% "done" \\ $HOME :name `x` é"""
NEXT_PAGE = "the-next-page"
LANE = "/lanes?queue={queue}&lane=charge"
TASK, RUN, CAUSE = "/tasks/{task_id}", "/runs/{run_id}", "/causes/{fingerprint}"
VARIANTS = (
    LANE,
    "/lanes?blocked=1",
    "/runs?unfinished=1",
    "/runs/redrive/new?task_ids={task_id}",
    "/causes/{fingerprint}?lane=charge&message=Key",
    "/causes?queue={queue}&error_type=K*&lane=charge&message=Key",
    "/causes?redrive_id={run_id}",
    "/queues/{queue}?status=DEAD",
    "/search?term=x",
    "/audit?actor=postgres",
)
# By the address of its form: the page that has the button, and what is typed besides a reason.
BUTTONS: dict[str, tuple[str, dict[str, str]]] = {
    "/causes/{fingerprint}/note": (CAUSE, {"note": AWKWARD, "state": "OPEN"}),
    "/causes/{fingerprint}/resume-recovery": (CAUSE, {}),
    "/runs/redrive/new": ("/runs/redrive/new?queue={queue}", {"per_second": "0.01", "review": ""}),
    "/runs/cancel/new": ("/runs/cancel/new?queue={queue}&lane=charge", {}),
    "/runs/archive/new": ("/runs/archive/new", {}),
    "/runs/restore/new": ("/runs/restore/new", {}),
    "/runs/purge/new": ("/runs/purge/new?queue={queue}", {"number": "3"}),
    f"{RUN}/pause": (RUN, {}),
    f"{RUN}/resume": (RUN, {}),
    f"{RUN}/alter": (RUN, {"per_second": ""}),
    f"{RUN}/cancel": (RUN, {}),
    f"{RUN}/revert": (RUN, {}),
    f"{TASK}/retry-now": (TASK, {}),
    f"{TASK}/archive": (TASK, {}),
    f"{TASK}/restore": (TASK, {}),
    f"{TASK}/redrive": (TASK, {}),
    f"{TASK}/skip": (TASK, {}),
    f"{TASK}/cancel": (TASK, {}),
    f"{TASK}/purge": (TASK, {}),
    f"{TASK}/edit": (f"{TASK}/edit", {"payload": AWKWARD}),
    "/queues/{queue}/pause": ("/queues/{queue}", {}),
    "/queues/{queue}/resume": ("/queues/{queue}", {}),
    "/lanes/pause": (LANE, {"minutes": "5"}),
    "/lanes/resume": (LANE, {}),
}
FAIL_AGAIN = """
select rdq.redrive('{task_id}');
select rdq.report(array[task_id], array[claim_token], array[
  jsonb_build_object('type', 'KeyError', 'message', 'KeyError', 'retry_after', 600)
]) from rdq.claim(array['{queue}'], 'test', 10)
"""
RECOVER = "select rdq.alter_queue('{queue}', jsonb_build_object('recover', true));"
BEFORE = {
    f"{CAUSE}/resume-recovery": RECOVER + "select rdq.stop_recovery('{queue}', '{fingerprint}')",
    f"{TASK}/retry-now": FAIL_AGAIN,
    # Or the redrive would keep its letters.
    "/runs/archive/new": "select rdq.cancel_run('{run_id}')",
    "/runs/purge/new": "select rdq.cancel_run('{run_id}')",
    "/runs/restore/new": "select rdq.archive('{task_id}')",
    f"{TASK}/restore": "select rdq.archive('{task_id}')",
    f"{RUN}/resume": "select rdq.pause_run('{run_id}')",
    f"{TASK}/cancel": "select rdq.redrive('{task_id}')",
    "/queues/{queue}/resume": "select rdq.pause_queue('{queue}')",
    "/lanes/resume": "select rdq.pause_lane('{queue}', 'charge')",
}
_STATE = """
select jsonb_build_array(
  array(select to_jsonb(a) - '{id,actor,login}'::text[] from rdq.audit_log(q) a),
  array(select (s.verb, s.options, s.state, s.matched) from rdq.runs r, rdq.run_status(r.run_id) s
    where r.filter ->> 'queue' = q order by s.began_at),
  array(select (status, (rdq.payload(task_id)).payload)::text from rdq.tasks where queue = q
    order by 1)
)::text
from (select %s::text) given (q)
"""


class Desk:
    """An operator of one queue, in which a redrive is under way."""

    def __init__(self, api: Api, strict: bool = False) -> None:
        site = self.site = api.site
        order = {"lane_order": "strict"} if strict else {}
        incident = self.incident = Incident(site, 4, lane_by="handler", **order)
        self.names = {"queue": incident.queue, "fingerprint": incident.fingerprint, "verb": "purge"}
        if not strict:
            self.names["run_id"] = incident.start(per_second=0.001, slow_start=False)
        self.names["task_id"] = incident.value(
            "select task_id from rdq.dead_letters where queue = %s"
        )
        self.client = visitor(api, "operator", queues=[incident.queue])
        self.role = site.roles[-1]
        self.dsn = make_conninfo(site.dsn, user=self.role, password=PASSWORD)

    def get(self, path: str) -> httpx.Response:
        """Open a page."""
        return self.client.get(path.format(**self.names))

    def pages(self) -> Iterator[httpx.Response]:
        """Open every page, without a filter and with one."""
        # An export of nothing is refused, and this archive is empty. Only admins erase.
        for path in sorted(
            tours.routes("GET") - {"/archive/export.jsonl", "/erase", "/erase/done"}
        ):
            yield from (self.get(path), self.get(path + "?queue={queue}&error_type=K*&since=1h"))
        yield from map(self.get, VARIANTS)

    def form(self, button: str) -> tuple[httpx.URL, dict[str, str]]:
        """Fill in the form of a button."""
        path, typed = BUTTONS[button]
        name = button.rpartition("/")[2]
        action, given = Forms(self.get(path)).found[name]
        if name == "edit":
            action, given = Forms(self.client.post(action, data=given | typed)).found[name]
        return httpx.URL(action), given | typed | {"reason": AWKWARD}

    def copy(self, button: str) -> list[str]:
        """Return the SQL and the command that stand below a form that is filled in."""
        action, data = self.form(button)
        return blocks(self.client.post(action.copy_add_param("preview", "sql"), data=data).text)

    def psql(self, text: str) -> str:
        """Paste into psql."""
        command = [_binary("psql"), "-XAt", "-v", "ON_ERROR_STOP=1", self.dsn]
        return subprocess.check_output(command, input=text, text=True)

    def shell(self, line: str) -> Result:
        """Run a command, and confirm it if it asks."""
        asks = r"\S+ ((dlq (redrive|purge|archive|restore)|task cancel) -|runs (resume|revert))"
        confirmed = ["--yes"] if re.match(asks, line) else []
        split = subprocess.check_output(["bash", "-c", rf"printf '%s\0' {line}"], text=True)
        arguments = [*split.split("\0")[1:-1], *confirmed]
        return CliRunner().invoke(main, arguments, env={"RDQ_DSN": self.dsn})

    def state(self) -> str:
        """Return the audit, the runs and the tasks of the queue, without ids and times."""
        text = self.site.value(_STATE, self.incident.queue)
        return re.sub(rf"{self.incident.queue}|[0-9a-f-]{{36}}|\d{{4}}-[\d:.T+-]+", "…", text)


def blocks(html: str) -> list[str]:
    """Return what can be copied."""
    return [unescape(text) for text in re.findall(r"<pre>((?:select|rdq-runner) [^<]*)", html)]


def test_no_button_is_forgotten() -> None:
    listed = {re.sub(r"(?<=run_id}/)\w+", "{control}", button) for button in BUTTONS}
    listed = {re.sub(r"\w+/new", "{verb}/new", button) for button in listed}
    # The command of an erasure searches for itself, so it is not the same as the button.
    assert listed == tours.routes("POST") - {"/search", "/erase", "/erase/confirm"}


@pytest.mark.parametrize("button", BUTTONS)
def test_a_button_its_sql_and_its_command_do_the_same(
    console: Api, button: str, tmp_path: Path
) -> None:
    browser, psql, shell = desks = [Desk(console, strict="skip" in button) for _ in range(3)]
    for desk in desks:
        console.site.db.execute(BEFORE.get(button, "").format(**desk.names))
    before = browser.state()
    action, data = browser.form(button)
    browser.client.post(action, data=data).raise_for_status()
    psql.psql(psql.copy(button)[0])
    (tmp_path / "FILE").write_text(AWKWARD)
    with chdir(tmp_path):
        result = shell.shell(shell.copy(button)[1])
    assert result.exit_code == 0, result.output
    assert before != browser.state() == psql.state() == shell.state()


def test_a_copied_command_is_refused_if_somebody_has_acted_since(console: Api) -> None:
    desk = Desk(console)
    _, line = desk.copy(f"{TASK}/redrive")
    desk.site.value("select rdq.redrive(%s)", desk.names["task_id"])
    desk.incident.work()
    before = desk.state()
    assert "nothing was changed" in desk.shell(line).output
    assert desk.state() == before


def test_a_command_that_is_pasted_twice_starts_one_redrive(console: Api) -> None:
    desk = Desk(console)
    _, line = desk.copy("/runs/redrive/new")
    assert [(desk.shell(line).exit_code, desk.incident.dead()) for _ in range(2)] == [(0, 2)] * 2


@pytest.fixture
def warm_desk(console: Api, monkeypatch: pytest.MonkeyPatch) -> Iterator[Desk]:
    """A desk whose commands share a session."""
    desk = Desk(console)
    with ExitStack() as stack:
        WarmSessions(desk.dsn, stack).serve_commands(monkeypatch)
        yield desk


def test_the_sql_and_the_commands_of_a_page_find_what_it_shows(warm_desk: Desk) -> None:
    desk, ids = warm_desk, re.compile(r"/(?:tasks|runs|causes)/([0-9a-f-]{16,})")
    before, results = desk.state(), dict[str, Result]()
    scripts, expected = [], []
    for page in desk.pages():
        content, _, foot = page.raise_for_status().text.partition('<footer id="ran">')
        if "attachment" in page.headers.get("content-disposition", "") or not blocks(foot):
            continue
        sql, lines = blocks(foot)
        printed = ""
        for line in lines.splitlines():
            result = results[line] = results.get(line) or desk.shell(f"{line} --json")
            assert "Error: " not in result.stderr, line
            assert isinstance(result.exception, SystemExit | None), line
            printed += result.stdout
        shown = [i for i in ids.findall(content) if i not in str(page.url)]
        assert not [i for i in shown if i not in printed], (page.url, lines)
        scripts.append(sql)
        expected.append((page.url, shown))
    outputs = desk.psql(f"\n\\echo {NEXT_PAGE}\n".join(scripts)).split(NEXT_PAGE)
    for (url, shown), found in zip(expected, outputs, strict=True):
        assert not [i for i in shown if i not in found], url
    assert desk.state() == before


def test_the_command_of_a_later_page_continues_the_list(warm_desk: Desk) -> None:
    desk = warm_desk
    desk.incident.happen(1, "ValueError")
    desk.incident.start("archive")
    desk.incident.happen(1, "ValueError")
    desk.incident.happen(2)
    for path, name, key in (
        ("/causes", "causes", "cause"),
        ("/runs", "runs list", "run_id"),
        ("/audit", "audit", "id"),
    ):
        whole = f"rdq-runner {name}"
        after = re.findall("--after '(.*)'", desk.shell(f"{whole} --limit 1").stderr)[0]
        page = desk.client.get(path, params={"after": after})
        [line] = re.findall(f"{whole} .*", blocks(page.text)[-1])
        rows, rest = (json.loads(desk.shell(f"{each} --json").stdout) for each in (whole, line))
        assert [row[key] for row in rest] == [row[key] for row in rows[1:]] != []


def test_on_a_standby_every_page_works_and_none_has_a_button(
    primary: Server,  # noqa: F811
    standby: Server,  # noqa: F811
    tmp_path: Path,
) -> None:
    site = Site(primary.dsn(), tmp_path)
    dsn = make_conninfo(standby.dsn(), user=site.login, password=PASSWORD)
    with closing(site.db), site.serve("--upkeep", dsn=dsn, env=ENVIRONMENT) as api:
        desk = Desk(api)
        wait_until(lambda: desk.incident.queue in desk.get("/queues").text)
        for page in desk.pages():
            if page.url.path.endswith(("/new", "/edit")):
                assert "This console is read-only" in words(page)
            else:
                content = page.raise_for_status().text.partition("<main")[2]
                buttons = r'method="post" action="(?!/search")|/new|/edit'
                assert not re.search(f'class="problem"|{buttons}', content), page.url
        refused = desk.client.post(f"/queues/{desk.incident.queue}/pause", data={"reason": "x"})
        assert "The database is read-only" in words(refused)
        assert "upkeep fails" not in api.log
