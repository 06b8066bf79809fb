"""The table's row for a checkpoint."""

from psycopg.types.json import Jsonb

from tests.sql.races.sessions import refused
from tests.sql.resume.queues import (
    HOUR,
    MINUTE,
    PROBE_PAUSE,
    SLOW_START,
    SimulatedQueue,
)
from tests.sql.resume.table import Feature, Row

row = Row()


@row.meets(Feature.LANES)
def a_dead_head_is_moved_past_its_bad_item_and_its_lane_goes_on(q: SimulatedQueue) -> None:
    q.alter(lane_order="strict")
    q.start("head", lane="a")
    q.submit("next", lane="a")
    q.save("head", 60)
    assert q.fail("head", "PERMANENT") == "DEAD"
    q.on("head", "set_checkpoint", Jsonb(61))
    assert q.claim() == []
    q.on("head", "redrive")
    assert (q.claim(), q.load("head")) == (["head"], 61)
    q.complete("head")
    assert (q.claim(), q.load("next")) == (["next"], None)


@row.meets(Feature.KEYS)
def a_task_that_waits_with_one_counts_as_running(q: SimulatedQueue) -> None:
    q.start("old", dedupe_key="k")
    q.save("old", 60)
    q.fail("old")
    q.alter(dedupe_while="live")
    assert q.submit("joins a live task", dedupe_key="k") == "old"
    q.alter(dedupe_while="waiting")
    assert q.submit("new", dedupe_key="k") == "new"
    assert q.submit("joins a waiting task", dedupe_key="k") == "new"
    assert (q.claim(), q.load("old")) == (["old"], 60)
    q.complete("old")
    q.wait(MINUTE)
    assert (q.claim(), q.load("new")) == (["new"], None)


@row.meets(Feature.KEYS)
def a_task_that_has_cleared_it_is_joined_again(q: SimulatedQueue) -> None:
    q.alter(dedupe_while="waiting")
    q.start("old", dedupe_key="k")
    q.save("old", 60)
    q.save("old", None)
    q.fail("old")
    assert q.submit("new", dedupe_key="k") == "old"


@row.meets(Feature.KEYS)
def a_resumed_task_supersedes_no_letter_that_died_after_its_first_start(q: SimulatedQueue) -> None:
    q.alter(dedupe_while="waiting", recover=True, max_attempts=2, ladder=["1 minute"])
    q.start("old", dedupe_key="k")
    q.submit("new", dedupe_key="k")
    q.fail("old")
    q.wait(MINUTE / 12)
    assert q.claim() == ["new"]
    q.save("new", 60)
    q.snooze("new", 2 * MINUTE)
    assert q.submit("a change to item 7", dedupe_key="k") == "old"
    q.wait(MINUTE)
    assert (q.claim(), q.fail("old")) == (["old"], "DEAD")
    assert q.work(q.complete) == ["new", "old"]


@row.meets(Feature.KEYS)
def a_resumed_task_supersedes_a_letter_that_died_before_its_first_start(q: SimulatedQueue) -> None:
    q.alter(recover=True)
    q.lose(1, dedupe_key="k")
    q.start("new", dedupe_key="k")
    q.save("new", 60)
    q.fail("new")
    assert q.work(q.complete) == ["new"]


@row.meets(Feature.DEADLINES)
def it_moves_no_deadline_and_shows_how_far_the_task_got(q: SimulatedQueue) -> None:
    q.start("t", give_up_at=q.now() + MINUTE)
    q.wait(2 * MINUTE)
    q.save("t", 60)
    q.fail("t")
    assert (q.state("t"), q.checkpoint("t")) == ("DEADLINE", 60)
    q.on("t", "redrive")
    assert (q.claim(), q.load("t")) == (["t"], 60)


@row.meets(Feature.CLAIMING_AHEAD)
def it_outlives_a_crash_of_the_worker_that_claimed_ahead(q: SimulatedQueue) -> None:
    q.start("t")
    q.save("t", 30)
    q.fail("t")
    assert (q.claim(function="claim_ahead"), q.load("t")) == (["t"], 30)
    q.save("t", 60)
    lost_token = q.tokens["t"]
    q.wait(2 * HOUR)
    assert q.claim() == ["t"]
    with refused("RD004"):
        q.on("t", "save_checkpoint", lost_token, Jsonb(61))
    # The attempt that vanished had made progress, and so is the first that counts.
    assert (q.load("t"), q.task("t").attempt_count) == (60, 2)


@row.meets(Feature.CANCEL)
def a_cancel_stops_the_saves_and_keeps_the_last(q: SimulatedQueue) -> None:
    q.start("t")
    q.save("t", 60)
    q.on("t", "cancel")
    with refused("RD004"):
        q.save("t", 61)
    with refused("RD004"):
        q.load("t")
    assert (q.state("t"), q.checkpoint("t")) == ("CANCELLED", 60)
    assert q.fail("t") == "DEAD"
    q.on("t", "redrive")
    assert (q.claim(), q.load("t")) == (["t"], 60)


@row.meets(Feature.WITHDRAWAL)
def a_withdrawn_attempt_may_save_and_the_replacement_starts_anew(q: SimulatedQueue) -> None:
    q.start("old", dedupe_key="k")
    assert q.one("withdraw", "q", "k") == (0, 1)
    q.save("old", 60)
    q.fail("old")
    assert (q.state("old"), q.checkpoint("old")) == ("CANCELLED", 60)
    q.start("new", dedupe_key="k")
    assert q.load("new") is None


@row.meets(Feature.WITHDRAWAL)
def a_task_that_waits_with_one_is_withdrawn_at_once(q: SimulatedQueue) -> None:
    q.start("t", dedupe_key="k")
    q.save("t", 60)
    q.release("t")
    assert q.one("withdraw", "q", "k") == (1, 0)
    assert (q.state("t"), q.checkpoint("t")) == ("CANCELLED", 60)


@row.meets(Feature.RECOVERY)
def a_probe_that_fails_puts_the_letter_back_with_its_progress(q: SimulatedQueue) -> None:
    q.alter(recover=True, max_attempts=1)
    q.start("t")
    q.save("t", 30)
    assert q.fail("t") == "DEAD"
    q.wait(PROBE_PAUSE)
    assert (q.claim(), q.load("t")) == (["t"], 30)
    q.save("t", 60)
    with refused("RD004"):
        q.on("t", "set_checkpoint", Jsonb(0))
    assert (q.fail("t"), q.checkpoint("t")) == ("DEAD", 60)
    q.on("t", "set_checkpoint", Jsonb(61))
    q.wait(HOUR)
    assert (q.claim(), q.load("t")) == (["t"], 61)


@row.meets(Feature.SLOW_START)
def a_save_lets_no_task_out_and_a_letter_in_line_can_be_moved(q: SimulatedQueue) -> None:
    names = q.lose(SLOW_START + 1, "PERMANENT")
    q.redrive_all()
    out = q.claim()
    [last] = set(names) - set(out)
    for name in out:
        q.save(name, name)
    q.on(last, "set_checkpoint", Jsonb(last))
    q.wait(MINUTE)
    assert q.claim() == []
    assert [q.load(name) for name in out] == out
    q.complete(out[0])
    q.wait(MINUTE)
    assert (q.claim(), q.load(last)) == ([last], last)


@row.meets(Feature.EDITS)
def an_edit_and_its_revert_keep_it_if_the_caller_says_so(q: SimulatedQueue) -> None:
    patch = {"list": "b"}
    [name] = q.lose(1, "PERMANENT")
    q.on(name, "set_checkpoint", Jsonb(60))
    assert q.one("revert_run", q.redrive_all(patch=patch, keep_checkpoint=True)).reverted == 1
    assert q.checkpoint(name) == 60
    q.on(name, "redrive", patch=patch, keep_checkpoint=True)
    assert (q.claim(), q.load(name)) == ([name], 60)


@row.meets(Feature.ERASURE)
def it_goes_with_its_task_and_a_late_save_stores_nothing(q: SimulatedQueue) -> None:
    [name] = q.lose(1)
    q.on(name, "set_checkpoint", {"after": "ann@example.org"})
    q.on(name, "redrive")
    assert q.claim() == [name]
    assert q.tables_with("ann@example.org")
    assert q.one("erase_many", [q.ids[name]]).erased == 1
    with refused("RD004"):
        q.save(name, "ann@example.org")
    assert q.tables_with("ann@example.org") == []


@row.meets(Feature.ERASURE)
def an_unfinished_mailing_that_names_the_person_is_listed_as_left(q: SimulatedQueue) -> None:
    q.start("mailing")
    q.save("mailing", {"after": "ann@example.org"})
    q.fail("mailing")
    q.submit("welcome", {"to": "ann@example.org"})
    hits = q.one("search", "ann@example.org", status="ALL").hits
    assert [hit["id"] for hit in hits if hit["carries"]] == [str(q.ids["welcome"])]
    result = q.one("erase_many", [q.ids["welcome"]], ["ann@example.org"])
    assert (result.erased, [kept["id"] for kept in result.kept]) == (1, [str(q.ids["mailing"])])
    assert (q.claim(), q.load("mailing")) == (["mailing"], {"after": "ann@example.org"})


@row.meets(Feature.ERASURE)
def a_purge_and_retention_leave_none_behind(q: SimulatedQueue) -> None:
    q.alter(keep_succeeded="1 hour", keep_dead="1 hour", max_attempts=1)
    for name, end in {"purged": q.fail, "dead": q.fail, "succeeded": q.complete}.items():
        q.start(name)
        q.save(name, "ann@example.org")
        end(name)
    q.on("purged", "purge")
    q.wait(3 * HOUR)
    assert q.tables_with("ann@example.org") == []


@row.meets(Feature.EXPORT)
def an_imported_task_resumes_whether_it_waited_or_was_dead(q: SimulatedQueue) -> None:
    q.start("t")
    assert "checkpoint" not in q.on("t", "envelope")
    q.save("t", {"after": "ä"})
    q.fail("t")
    assert "checkpoint" in q.on("t", "envelope")
    assert "checkpoint" not in q.on("t", "envelope", brief=True)
    assert q.export_and_import("t") == q.on("t", "envelope")
    assert (q.claim(), q.load("t")) == (["t"], {"after": "ä"})
    q.save("t", False)
    q.fail("t", "PERMANENT")
    assert q.export_and_import("t") == q.on("t", "envelope")
    q.on("t", "redrive")
    assert q.claim() == ["t"]
    assert q.load("t") is False
