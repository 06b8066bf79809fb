"""Runs and causes over gRPC."""

import json
from uuid import uuid4

import grpc

from rdq_server.core.streams import MOST_STREAMS_OF_A_CALLER
from tests.support.scenes import Scene
from tests.support.stubs import LISTEN, Stub, connect
from tests.support.waiting import wait_until

WRONG = "INVALID_ARGUMENT RD002"


def die(call, queue, count, payload='{"n": 1}'):
    error = {"type": "CardExpired", "error_class": "PERMANENT"}
    task = {"handler": "h", "payload": payload.encode(), "error": error}
    return [one.task_id for one in call("SubmitMany", queue=queue, tasks=[task] * count).results]


def test_each_verb_does_what_its_preview_showed(stub, site):
    call, queue = stub("producer", "operator"), site.queue()
    chosen, [other] = die(call, queue, 3), die(call, queue, 1, '{"n": 2}')
    for verb, before, after in (
        ("archive", "dead", "archived"),
        ("restore", "archived", "dead"),
        ("redrive", "dead", "waiting"),
        ("cancel", "waiting", "dead"),
        ("purge", "dead", ""),
    ):
        which = {"verb": verb, "filter": {"queue": queue, "where": "n=1"}}
        seen = call("PreviewRun", **which)
        assert dict(seen.states) == {before: 3}
        options = {"seen_at": seen.seen_at, "seen_count": seen.matched}
        how = {"options": options, "metadata": [("idempotency-key", verb)]}
        started, again = (call("StartRun", **which, **how) for _ in range(2))
        assert (started.done, started.run_id) == (3, again.run_id)
        first = call("ListRunTasks", run_id=started.run_id, page_size=2)
        last = call("ListRunTasks", run_id=started.run_id, page_token=first.next_page_token)
        tasks = [(one.task_id, one.state) for one in (*first.run_tasks, *last.run_tasks)]
        assert sorted(tasks) == sorted((task_id, after) for task_id in chosen)
        assert call("ListRuns", verb=[verb], page_size=1).runs[0].run_id == started.run_id
    assert call("GetTask", task_id=other).redrive_count == 0


def test_an_empty_list_or_text_never_widens_a_filter(stub, site):
    call, queue = stub("producer", "operator"), site.queue()
    [task_id] = die(call, queue, 1)
    empty = [{name: {}} for name in ("task_ids", "fingerprints", "states")]
    for wrong in (*empty, {"cause": ""}, {"where": ""}):
        assert call.refusal("StartRun", verb="purge", filter={"queue": queue, **wrong}) == WRONG
    for wrong in {"patch": ""}, {"patch": "[]"}, {"per_second": 0}, {"per_second": float("nan")}:
        refusal = call.refusal("StartRun", verb="redrive", filter={"queue": queue}, options=wrong)
        assert refusal == WRONG
    assert call.refusal("StartRun", filter={"queue": queue}) == WRONG
    assert call.refusal("StartRun", verb="purge") == WRONG
    ids = {"task_ids": {"values": [task_id] * 100_001}}
    assert call.refusal("StartRun", verb="purge", filter=ids) == WRONG
    ids = {"task_ids": {"values": [task_id, *(str(uuid4()) for _ in range(1500))]}}
    seen = call("PreviewRun", verb="purge", filter=ids)
    assert (seen.matched, dict(seen.left_out)) == (1, {"unknown": 1500})


def test_a_patched_redrive_is_watched_steered_and_taken_back(stub, site, api):
    call, queue = stub("producer", "operator"), site.queue()
    die(call, queue, 30, '{"n": 1999}')
    patch = {"patch": '{"n": 1999.0}'}
    run = {
        "run_id": call("StartRun", verb="redrive", filter={"queue": queue}, options=patch).run_id
    }
    patched = "select count(*) from rdq.task where queue = %s and position('1999.0' in payload) > 0"
    assert site.value(patched, queue) == 10
    assert call("PaceRun", **run, per_second=2.5).options["per_second"] == 2.5
    assert "per_second" not in call("PaceRun", **run, per_second=0).options
    assert call.refusal("PaceRun", **run) == WRONG
    watched = call.begin("WatchRun", **run)
    first = next(watched)
    assert (first.state, first.done, first.max_out) == (first.RUNNING, 10, 10)
    paused = call("PauseRun", **run, reason="lunch")
    assert (paused.state, paused.state_reason) == (paused.PAUSED, "lunch")
    assert [*watched][-1] == paused == call("GetRun", **run)
    assert [one.run_id for one in call("ListRuns", state=["PAUSED"]).runs] == [paused.run_id]
    assert call.refusal("ResumeRun", **run, seen_at=first.began_at).startswith("FAILED_PRECOND")
    assert call("ResumeRun", **run).state == first.RUNNING
    assert call("CancelRun", **run).state == first.CANCELLED
    assert call("RevertRun", **run).reverted == 10
    assert site.value(patched, queue) == 0
    assert "1999.0" not in api.log


def test_watchers_are_limited_and_end_with_their_client_token_or_server(site):
    run = {"run_id": Scene(site.db)["run"]}
    with site.serve(*LISTEN) as api, connect(api) as channel:
        mine, other = (Stub(channel, site.token(site.role("viewer"))) for _ in range(2))
        watchers = [mine.begin("WatchRun", **run) for _ in range(MOST_STREAMS_OF_A_CALLER)]
        last = other.begin("WatchRun", **run)
        assert {next(one).run_id for one in (*watchers, last)} == {run["run_id"]}
        assert mine.refusal("WatchRun", **run).startswith("RESOURCE_EXHAUSTED")
        watchers.pop().cancel()
        wait_until(lambda: api.metric("rdq_server_streams") == MOST_STREAMS_OF_A_CALLER)
        site.value("select rdq.revoke_token(%s)", mine.token.split("_")[1])
        assert {one.code() for one in watchers} == {grpc.StatusCode.UNAUTHENTICATED}
        assert api.stop() == 0
        assert last.code() == grpc.StatusCode.UNAVAILABLE
        assert {json.loads(line)["level"] for line in api.log.splitlines()} == {"info"}, api.log


def test_a_cause_is_found_noted_and_redriven_slowly(stub, site):
    call, queue = stub("producer", "operator"), site.queue()
    die(call, queue, 20, '{"currency": "NOR"}')
    [cause] = call("ListCauses", filter={"queue": queue}).causes
    which = {"queue": queue, "cause": cause.cause}
    assert (cause.dead, len(call("ListDeadLetters", filter=which).dead_letters)) == (20, 20)
    [common] = call("FindCommonFields", filter=which).common_fields
    assert (common.field, common.value, common.share) == ("$.currency", '"NOR"', 1)
    noted = {"queue": queue, "fingerprint": cause.fingerprints[0]}
    call("NoteCause", **noted, state="ACKNOWLEDGED", note="a", ticket_url="https://example.com")
    call("NoteCause", **noted, ticket_url="")
    [note] = call("FindCauseNotes", queue=queue).cause_notes
    assert (note.state, note.note, note.ticket_url) == (note.ACKNOWLEDGED, "a", "")
    started = call("StartRun", verb="redrive", filter=which)
    assert (started.matched, started.done) == (20, 10)


def test_a_recovery_is_found_stopped_and_resumed(stub, site):
    call, scene = stub("operator"), Scene(site.db)
    which = {"queue": scene["queue"], "cause": scene["recovery"]}
    [lane] = call("FindCauseStanding", filter=which).cause_standings
    assert (lane.standing, lane.dead_letters) == (lane.ONGOING, 1)
    letter = "select task_id::text from rdq.dead where queue = %s and fingerprint = %s"
    task = site.value(letter, *which.values())
    assert call("GetTask", task_id=task).HasField("recover_until")
    call("StopRecovery", **which, reason="why")
    assert not call("GetTask", task_id=task).HasField("recover_until")
    [found] = call("FindRecoveries", filter=which).recoveries
    assert (found.state, found.tasks, found.stop_reason) == (found.STOPPED, 1, "why")
    call("ResumeRecovery", **which)
    assert call("FindRecoveries").recoveries[0].state == found.RESTING
    assert call.refusal("FindRecoveries", filter={"message": "a"}) == WRONG
    assert call.refusal("FindCauseStanding", filter={"queue": scene["queue"]}) == WRONG
    refusal = call.refusal("StopRecovery", **which | {"queue": site.queue()})
    assert refusal == "FAILED_PRECONDITION RD004"
