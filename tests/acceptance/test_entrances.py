"""Each verb does the same, refuses the same and is audited alike, through whichever entrance.

Every entrance is given a queue with one task in each state: the queue as a filter, all ids as a
list, or one id after the other.
"""

import re
import shlex
from collections.abc import Callable, Iterator, Set
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple
from uuid import uuid4

import httpx
import psycopg
import pytest
from click.testing import CliRunner
from psycopg.conninfo import make_conninfo
from psycopg.types.json import Jsonb

from rdq_admin.cli.program import main
from tests.acceptance.conftest import KeepSessions
from tests.support.browsers import ENVIRONMENT, visitor, words
from tests.support.forms import Forms, send
from tests.support.servers import PASSWORD, Site
from tests.support.stubs import LISTEN, Stub, connect

STATES = ("succeeded", "running", "waiting", "retrying", "dead", "archived")
"""Those that need a claim come first."""
EFFECTS = {
    "redrive": {"dead": "waiting", "archived": "waiting", "retrying": "retrying, due"},
    "cancel": dict.fromkeys(("waiting", "retrying", "running"), "dead, cancelled"),
    "archive": {"dead": "archived"},
    "restore": {"archived": "dead"},
    "purge": dict.fromkeys(("dead", "archived", "succeeded"), "gone"),
}
"""What each verb makes of a task in each state that it takes."""
ONLY_BY_ID = {"redrive": {"archived"}, "purge": {"archived", "succeeded"}}

# The documented differences between entrances, as the states that they spare.
ONLY_DEAD = {"retrying", "archived", "succeeded"}
ONLY_RETRYING = {"dead", "archived"}
NO_RETRY = {"retrying"}
NO_ARCHIVE = {"archived"}
NO_SUCCESS = {"succeeded"}
NOT_RUNNING = {"running"}


By = Literal["id", "list", "filter", "lane"]


class Entrance(NamedTuple):
    """`call` is what the method `door` of `Doors` takes."""

    verb: str
    by: By
    door: str
    call: str
    spares: Set[str] = frozenset()


def for_all(by: By, door: str, call: str, **spares: set[str] | None) -> list[Entrance]:
    """Return an entrance for each verb, unless that is given as None."""
    return [
        Entrance(verb, by, door, call.replace("VERB", verb), spared)
        for verb in EFFECTS
        if (spared := spares.get(verb, set())) is not None
    ]


WHY = "reason => 'why'"
RUN = "start_run('VERB', options => %(options)s"
ENTRANCES = [
    *for_all("filter", "sql", f"{RUN}, filter => %(filter)s)"),
    *for_all("list", "sql", f"{RUN}, task_ids => %(ids)s)"),
    *for_all("id", "sql", f"VERB(%(id)s, {WHY})", redrive=NO_RETRY),
    Entrance("redrive", "id", "sql", f"retry_now(%(id)s, {WHY})", ONLY_RETRYING),
    *for_all("id", "shell", "dlq VERB {id}", redrive=NO_RETRY),
    *for_all("filter", "shell", "dlq VERB --queue {queue}", redrive=ONLY_DEAD),
    *for_all("list", "shell", "dlq VERB {tasks}", redrive=ONLY_DEAD, purge=NO_SUCCESS),
    *for_all("list", "shell", "dlq VERB --ids-from -", redrive=NO_ARCHIVE, purge=NO_SUCCESS),
    Entrance("redrive", "id", "shell", "retry-now {id}", ONLY_RETRYING),
    Entrance("redrive", "filter", "shell", "retry-now --queue {queue}", ONLY_RETRYING),
    Entrance("redrive", "lane", "shell", "lane redrive {queue} acme", ONLY_DEAD),
    Entrance("cancel", "lane", "shell", "lane cancel {queue} acme", NOT_RUNNING),
    Entrance("cancel", "lane", "shell", "task cancel --queue {queue} --lane acme", NOT_RUNNING),
    *for_all("filter", "rest", "/runs"),
    *for_all("list", "rest", "/runs"),
    *for_all("id", "rest", "/tasks/{id}/VERB", redrive=NO_RETRY),
    Entrance("redrive", "id", "rest", "/tasks/{id}/retry-now", ONLY_RETRYING),
    *for_all("filter", "grpc", "StartRun"),
    *for_all("list", "grpc", "StartRun"),
    Entrance("redrive", "id", "grpc", "Redrive", NO_RETRY),
    *for_all("filter", "console", "/runs/VERB/new"),
    *for_all("list", "console", "/runs/VERB/new"),
]


@dataclass
class Scene:
    """A queue, and the id of its task for each state."""

    site: Site
    queue: str
    ids: dict[str, str]

    def changes(self) -> dict[str, str]:
        """Return what has become of the tasks that are no longer in their state."""
        described = """
            select coalesce(max(concat_ws(', ', s.state,
              case when s.state = 'retrying' and t.next_attempt_at <= now() then 'due' end,
              case when t.dead_reason = 'CANCELLED' then 'cancelled' end)), 'gone')
            from rdq.tasks t, rdq._state_of(t.task_id) s where t.task_id = %s
            """
        now = {state: self.site.value(described, id_) for state, id_ in self.ids.items()}
        return {state: became for state, became in now.items() if became != state}

    def audited(self) -> set[str]:
        """Return the verbs of the rows that have the caller's reason."""
        verbs = "select rdq.audit_verb(action) from rdq.audit_log(queue => %s) where reason = 'why'"
        return {verb for (verb,) in self.site.db.execute(verbs, [self.queue])}


def scene_of(site: Site, owner: str = "own", **settings: object) -> Scene:
    """Make a queue; the caller is an operator only of those that are its `own`."""
    queue = f"{owner}-{uuid4().hex}"
    site.value("select rdq.create_queue(%s, %s)", queue, Jsonb({"ladder": ["1 hour"], **settings}))
    return Scene(site, queue, {})


def add(scene: Scene, *states: str) -> Scene:
    submit = "select rdq.submit(%s, 'h', '{}'::json, lane => 'acme', error => %s)::text"
    claim = "from rdq.claim(array[%s], 'worker', 1)"
    errors = {"retrying": "TRANSIENT", "dead": "PERMANENT", "archived": "PERMANENT"}
    for state in sorted(states, key=STATES.index):
        error = Jsonb({"type": "E", "class": errors[state]}) if state in errors else None
        scene.ids[state] = scene.site.value(submit, scene.queue, error)
        if state == "succeeded":
            scene.site.value(f"select rdq.complete(task_id, claim_token) {claim}", scene.queue)
        elif state == "running":
            scene.site.value(f"select task_id {claim}", scene.queue)
        elif state == "archived":
            scene.site.value("select rdq.archive(%s)", scene.ids[state])
    return scene


@dataclass
class Doors:
    """The interfaces, for one operator. Each method returns the words of a refusal, or None."""

    dsn: str
    db: psycopg.Connection[Any]
    http: httpx.Client
    stub: Stub
    browser: httpx.Client

    def enter(self, entrance: Entrance, scene: Scene) -> dict[str, str]:
        """Return the refusals: by the state of the task, or under `all`."""
        door: Callable[..., str | None] = getattr(self, entrance.door)
        calls = scene.ids if entrance.by == "id" else {"all": None}
        answers = {name: door(entrance, scene, id_) for name, id_ in calls.items()}
        return {name: text for name, text in answers.items() if text}

    def sql(self, entrance: Entrance, scene: Scene, id_: str | None) -> str | None:
        values = {"id": id_, "ids": [*scene.ids.values()], "queue": scene.queue}
        objects = {"filter": Jsonb({"queue": scene.queue}), "options": Jsonb({"reason": "why"})}
        try:
            self.db.execute(f"select rdq.{entrance.call}".encode(), values | objects)
        except psycopg.Error as error:
            return error.diag.message_primary
        return None

    def shell(self, entrance: Entrance, scene: Scene, id_: str | None) -> str | None:
        tasks = " ".join(f"--task {each}" for each in scene.ids.values())
        line = entrance.call.format(id=id_, queue=scene.queue, tasks=tasks)
        arguments = shlex.split(line.replace("dlq cancel", "task cancel"))
        arguments += ["--yes", "--reason", "why", "--json", "--dsn", self.dsn]
        done = CliRunner().invoke(
            main, arguments, "\n".join(scene.ids.values()), catch_exceptions=False
        )
        return done.stderr.partition("Error: ")[2]

    def rest(self, entrance: Entrance, scene: Scene, id_: str | None) -> str | None:
        body: dict[str, object] = {"reason": "why"}
        if entrance.by == "list":
            body["task_ids"] = [*scene.ids.values()]
        elif entrance.by == "filter":
            body["queue"] = scene.queue
        body |= {"verb": entrance.verb} if entrance.call == "/runs" else {}
        if entrance.call == "/tasks/{id}/purge":
            answer = self.http.delete(f"/v1/tasks/{id_}?reason=why")
        else:
            answer = self.http.post(f"/v1{entrance.call.format(id=id_)}", json=body)
        return None if answer.is_success else str(answer.json()["detail"])

    def grpc(self, entrance: Entrance, scene: Scene, id_: str | None) -> str | None:
        listed = {"task_ids": {"values": scene.ids.values()}}
        filter_ = listed if entrance.by == "list" else {"queue": scene.queue}
        fields = {
            "Redrive": {"task_id": id_, "reason": "why"},
            "StartRun": {"verb": entrance.verb, "filter": filter_, "options": {"reason": "why"}},
        }
        error = self.stub.begin(entrance.call, **fields[entrance.call]).exception()
        return error and str(error.details())

    def console(self, entrance: Entrance, scene: Scene, _: None) -> str | None:
        listed = {"task_ids": [*scene.ids.values()]}
        page = self.browser.get(
            entrance.call, params=listed if entrance.by == "list" else {"queue": scene.queue}
        )
        _action, form = Forms(page).found.get("new", ("", {}))
        if count := form.get("seen_count"):
            page = send(self.browser, page, "new", reason="why", number=count, review="")
        return words(page) if page.is_error or "would break the order" in page.text else None


@pytest.fixture(scope="module")
def doors(site: Site, keep_sessions: KeepSessions) -> Iterator[Doors]:
    role = site.role("operator", queues=["own-*"])
    dsn, token = make_conninfo(site.dsn, user=role, password=PASSWORD), site.token(role)
    keep_sessions(dsn)
    with ExitStack() as stack:
        api = stack.enter_context(site.serve(*LISTEN, env=ENVIRONMENT))
        db = stack.enter_context(psycopg.connect(dsn, autocommit=True))
        stub = Stub(stack.enter_context(connect(api)), token)
        browser = visitor(api, "operator", queues=["own-*"])
        yield Doors(dsn, db, api.client(token=token), stub, browser)


@pytest.mark.parametrize("entrance", ENTRANCES, ids=lambda each: " ".join(each[:4]))
def test_every_entrance_of_a_verb_does_and_refuses_the_same(
    site: Site, doors: Doors, entrance: Entrance
) -> None:
    verb, by = entrance.verb, entrance.by
    spared = entrance.spares | (set() if by in ("id", "list") else ONLY_BY_ID.get(verb, set()))
    effects = {state: to for state, to in EFFECTS[verb].items() if state not in spared}

    # One task that is in another state is refused, and among many it is left out.
    scene = add(scene_of(site), *STATES)
    refusals = doors.enter(entrance, scene)
    assert set(refusals) == (set(STATES) - set(effects) if by == "id" else set()), refusals
    assert all("nothing was changed" in text for text in refusals.values())
    assert (scene.changes(), scene.audited()) == (effects, {verb})

    # The tasks of a stranger's queue do not exist, and the queue is refused by name.
    scene = add(scene_of(site, "other"), *effects)
    refusals = doors.enter(entrance, scene)
    assert len(refusals) == {"id": len(effects), "list": 0}.get(by, 1), refusals
    said = "does not exist" if by == "id" else "operator|not permitted"
    assert all(re.search(said, text) for text in refusals.values()), refusals
    assert (scene.changes(), scene.audited()) == ({}, set())

    # A strict lane keeps the letter that it waits for, and takes none back that it has passed.
    if verb in ("archive", "redrive") and "dead" in effects:
        scene = add(scene_of(site, lane_order="strict"), "dead")
        if verb == "redrive":
            site.value("select rdq.skip(%s)", scene.ids["dead"])
        refusals = doors.enter(entrance, scene)
        is_refused = by == "id" or verb == "redrive"
        assert ["lane" in text for text in refusals.values()] == [True] * is_refused, refusals
        assert (scene.changes(), scene.audited()) == ({}, set())
