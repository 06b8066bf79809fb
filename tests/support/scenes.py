"""For every route of the API: the capability that it needs, and a request that succeeds."""

import json
import re
from collections.abc import Mapping
from typing import Any, NamedTuple
from uuid import uuid4

import httpx
import psycopg

from rdq_server.api.contract import OPERATIONS

ROUTES = {each.handler.__name__: each for each in OPERATIONS}
LATER = "2999-01-01T00:00:00Z"


class Example(NamedTuple):
    """`given` is the query or the body, in which ``$name`` is a thing of a `Scene`."""

    capability: str
    thing: str = ""
    """What the request acts on. If the path has an id, it is that of this thing."""
    given: Mapping[str, Any] = {}


_QUEUE, _TOKEN = {"queue": "$queue"}, {"claim_token": "$claim_token"}
_HELD = [{"task_id": "$running", **_TOKEN}]
_RUN = {"verb": "redrive", **_QUEUE, "task_ids": ["$dead"]}
EXAMPLES = {
    **dict.fromkeys(["healthz", "readyz", "metrics", "openapi"], Example("public")),
    "me": Example("any"),
    "submit_payload": Example("producer"),
    "submit": Example("producer", given={"handler": "h", "payload": 1}),
    "claim": Example("worker", given={"queues": ["$queue"], "runner": "$waiting"}),
    "complete": Example("worker", "running", _TOKEN),
    "fail": Example("worker", "running", {**_TOKEN, "error_type": "E"}),
    "release": Example("worker", "running", _TOKEN),
    "snooze": Example("worker", "running", {**_TOKEN, "delay": 60}),
    "save_checkpoint": Example("worker", "running", {**_TOKEN, "checkpoint": 60}),
    "load_checkpoint": Example("worker", "running", _TOKEN),
    "get_checkpoint": Example("inspector", "dead"),
    "set_checkpoint": Example("operator", "dead", {"checkpoint": 61}),
    "report": Example("worker", given={"reports": _HELD}),
    "heartbeat": Example("worker", given={"tasks": _HELD}),
    "list_tasks": Example("viewer", given={"status": "DEAD"}),
    "get_task": Example("viewer", "dead"),
    "get_history": Example("viewer", "dead"),
    "get_payload": Example("inspector", "dead"),
    "why": Example("viewer", "dead"),
    "redrive_task": Example("operator", "dead"),
    "cancel_task": Example("operator", "waiting"),
    "purge_task": Example("operator", "dead"),
    "list_causes": Example("viewer", given=_QUEUE),
    "find_in_common": Example("inspector", "alike", _QUEUE),
    "list_notes": Example("viewer", "noted", _QUEUE),
    "note_cause": Example("operator", given={**_QUEUE, "fingerprint": "$fingerprint", "note": "a"}),
    "get_standing": Example("viewer", given={**_QUEUE, "fingerprint": "$fingerprint"}),
    "list_recoveries": Example("viewer", "recovery", _QUEUE),
    "stop_recovery": Example("operator", given={"cause": "$recovery"}),
    "resume_recovery": Example("operator", given={"cause": "$stopped_recovery"}),
    "list_retry_groups": Example("viewer", given=_QUEUE),
    "list_retries": Example("viewer", given=_QUEUE),
    "retry_task_now": Example("operator", "retrying"),
    "list_dead_letters": Example("viewer", given=_QUEUE),
    "list_groups": Example("viewer", given=_QUEUE),
    "get_totals": Example("viewer", given=_QUEUE),
    "get_timeline": Example("viewer", given=_QUEUE),
    "get_trends": Example("viewer", given=_QUEUE),
    "preview_run": Example("operator", given=_RUN),
    "start_run": Example("operator", given=_RUN),
    "list_runs": Example("viewer", "run"),
    "get_run": Example("viewer", "run"),
    "list_run_tasks": Example("viewer", "run"),
    "follow_run": Example("viewer", "finished_run"),
    "pause_run": Example("operator", "run"),
    "resume_run": Example("operator", "paused_run"),
    "pace_run": Example("operator", "run", {"per_second": 5}),
    "cancel_run": Example("operator", "run"),
    "revert_run": Example("operator", "run"),
    "regroup_dead_letters": Example("operator", given=_QUEUE),
    "archive_task": Example("operator", "dead"),
    "restore_task": Example("operator", "archived"),
    "list_archived": Example("viewer", given=_QUEUE),
    "list_archived_groups": Example("viewer", given=_QUEUE),
    "list_queues": Example("viewer"),
    "get_queue": Example("viewer"),
    "pause_queue": Example("operator"),
    "resume_queue": Example("operator", "paused_queue"),
    "list_lanes": Example("viewer", given=_QUEUE),
    "pause_lane": Example("operator", given={"lane": "a/b"}),
    "resume_lane": Example("operator", given={"lane": "$paused_lane"}),
    "list_runners": Example("viewer"),
    "list_failing_runners": Example("viewer"),
    "list_audit": Example("viewer", given=_QUEUE),
    "doctor": Example("viewer"),
    "search": Example("viewer", given={**_QUEUE, "term": "card"}),
    "search_by_post": Example("viewer", given={**_QUEUE, "term": "card", "status": "ALL"}),
    "erase": Example("admin", given={"task_ids": ["$dead"]}),
}

_SUBMIT = """rdq.submit($queue, $queue, '{"card": 1}'::json"""
_DIE = f"""{_SUBMIT}, error => jsonb_build_object('type', $queue, 'class', 'PERMANENT'))"""
_SLOWLY = """options => '{"per_second": 0.001, "slow_start": false}'"""
_START = f"rdq.start_run('redrive', {_SLOWLY}, task_ids => array[{_DIE}, {_DIE}])"
_OUTAGE = f"""
    select rdq.alter_queue($queue, '{{"recover": {{"every": "1 day"}}, "max_attempts": 1}}');
    select {_SUBMIT}, run_at => '2000-01-01');
    select rdq.fail(task_id, claim_token, 'Down') from rdq.claim(array[$queue], $queue, 1);
    select rdq.alter_queue($queue, '{{"max_attempts": null}}'), rdq.tick(queues => array[$queue]);
    select fingerprint from rdq.incident_record where queue = $queue and state is not null"""
# The first value of the last statement is the thing. Every free name is that of the queue.
_RECIPES = {
    "recovery": _OUTAGE,  # first, because its tick would continue the runs below
    "stopped_recovery": "select $recovery, rdq.stop_recovery($queue, $recovery)",
    "running": f"select {_SUBMIT}); select task_id from rdq.claim(array[$queue], $queue, 1, '1h')",
    "claim_token": "select claim_token from rdq.lease where task_id = $running",
    "waiting": f"select {_SUBMIT})",
    "retrying": f"select {_SUBMIT}, error => jsonb_build_object('type', $queue))",
    "dead": f"select {_DIE}",
    "alike": f"select $queue, count({_DIE}) from generate_series(1, 10)",
    "fingerprint": "select fingerprint from rdq.dead where task_id = $dead",
    "noted": "select $queue, rdq.note_cause($queue, $fingerprint, 'ACKNOWLEDGED')",
    "run": f"select run_id from {_START}",
    "paused_run": f"select run_id, rdq.pause_run(run_id) from {_START}",
    "finished_run": f"select run_id from rdq.start_run('archive', task_ids => array[{_DIE}])",
    "archived": f"select id, rdq.archive(id) from {_DIE} id",
    "doomed": f"select {_DIE}",
    "purge": "select run_id from rdq.start_run('purge', task_ids => array[$doomed::uuid])",
    "runner": "select $queue, rdq.runner_seen($queue, 'host', '1', null, array[$queue])",
    "paused_lane": "select $queue, rdq.pause_lane($queue, $queue)",
    "paused_queue": "select $queue, rdq.pause_queue($queue)",
}
_FINGERPRINTS = ("fingerprint", "recovery", "stopped_recovery")


class Scene(dict[str, str]):
    """A new queue, and things in it that are made when they are first named.

    Without a database, it has only names of things that do not exist.
    """

    def __init__(self, db: psycopg.Connection[Any] | None, prefix: str = "own") -> None:
        self._db = db
        self["queue"] = self["handler"] = f"{prefix}-{uuid4().hex[:12]}"
        if db:
            settings = '{"lane_max_running": 9, "ladder": ["1 minute"]}'
            db.execute("select rdq.create_queue(%s, %s)", [self["queue"], settings])

    def __missing__(self, name: str) -> str:
        if not self._db:
            return self.setdefault(
                name, uuid4().hex[:16] if name in _FINGERPRINTS else str(uuid4())
            )
        recipe = self._filled(_RECIPES[name], "'")
        if name == "purge":  # it cannot finish at once, because its dead letter is locked
            with psycopg.connect(self._db.info.dsn, password=self._db.info.password) as other:
                other.execute(self._filled("select rdq.purge($doomed)", "'"))
                [row] = self._db.execute(recipe)
                other.rollback()
        else:
            [row] = [self._db.execute(part) for part in recipe.split(";")][-1]
        return self.setdefault(name, str(row[0]))

    def complete(self) -> "Scene":
        """Make all things now."""
        assert all(self[name] for name in _RECIPES)
        return self

    def path_parameters(self, route: str) -> dict[str, str]:
        """Return what the example of a route has in its path."""
        thing = EXAMPLES[route].thing and self[EXAMPLES[route].thing]
        return {key: self.get(key, thing) for key in re.findall(r"{(\w+)}", ROUTES[route].path)}

    def request(self, route: str, **changes: Any) -> dict[str, Any]:
        """Return the example of a route as arguments for httpx. A change to None leaves out."""
        operation = ROUTES[route]
        given = json.loads(self._filled(json.dumps(EXAMPLES[route].given))) | changes
        given = {name: value for name, value in given.items() if value is not None}
        return {
            "method": operation.method,
            "url": "/v1" + operation.path.format(**self.path_parameters(route)),
            "json" if operation.method == "POST" else "params": given or None,
        }

    def ask(self, client: httpx.Client, route: str, **changes: Any) -> httpx.Response:
        """Send the example of a route."""
        return client.request(**self.request(route, **changes))

    def _filled(self, text: str, quote: str = "") -> str:
        return re.sub(r"\$(\w+)", lambda found: quote + self[found[1]] + quote, text)
