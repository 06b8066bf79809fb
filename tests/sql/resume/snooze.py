"""The table's row for a snooze."""

import json

from tests.sql.resume.queues import (
    HOUR,
    MINUTE,
    NOW,
    PROBE_PAUSE,
    SLOW_START,
    SimulatedQueue,
)
from tests.sql.resume.table import Feature, Row

row = Row()


def snooze_a_probe(q: SimulatedQueue, letters: int = 1, **named: object) -> str:
    """Let recovery send one of some dead letters, which then snoozes for an hour."""
    q.alter(recover=True)
    q.lose(letters, "TRANSIENT", **named)
    q.wait(PROBE_PAUSE)
    [name] = q.claim()
    assert q.snooze(name, HOUR).status == "PENDING"
    return name


@row.meets(Feature.LANES)
def nothing_overtakes_it_in_a_strict_lane_and_it_spends_nothing(q: SimulatedQueue) -> None:
    q.alter(lane_order="strict", max_attempts=1, max_releases=0, breaker={"sample": 2})
    q.start("head", lane="a")
    q.submit("next", lane="a")
    for _ in range(3):
        assert q.snooze("head", 2 * MINUTE).status == "PENDING"
        q.wait(MINUTE)
        assert q.claim() == []
        q.wait(MINUTE)
        assert (q.claim(), q.task("head").attempt_count) == (["head"], 1)
    q.complete("head")
    assert q.claim() == ["next"]
    assert q.history("head") == ["SNOOZED"] * 3 + ["SUCCEEDED"]


@row.meets(Feature.LANES)
def it_frees_its_slot_in_a_limited_lane(q: SimulatedQueue) -> None:
    q.alter(lane_max_running=1)
    q.start("first", lane="a")
    q.submit("second", lane="a")
    assert q.claim() == []
    q.snooze("first", MINUTE)
    assert q.claim() == ["second"]
    q.wait(MINUTE)
    assert q.claim() == []
    q.complete("second")
    assert q.claim() == ["first"]


@row.meets(Feature.LANES)
def the_probe_of_a_breaker_decides_nothing_and_another_task_probes(q: SimulatedQueue) -> None:
    q.alter(breaker={"sample": 4})
    q.lose(4, lane="a")
    for name in "abcde":
        q.submit(name, lane="a")
    assert q.claim() == []
    q.wait(MINUTE)
    for name in "ab":
        assert q.claim() == [name]
        q.snooze(name, HOUR)
    assert q.claim() == ["c"]
    q.complete("c")
    assert q.claim() == ["d", "e"]


@row.meets(Feature.KEYS)
def it_keeps_its_key_and_a_join_does_not_wake_it(q: SimulatedQueue) -> None:
    q.start("t", dedupe_key="k")
    due_at = q.snooze("t", HOUR).next_attempt_at
    for mode in ("live", "waiting"):
        q.alter(dedupe_while=mode)
        assert q.submit(mode, dedupe_key="k") == "t"
    assert (q.claim(), q.task("t").next_attempt_at) == ([], due_at)


@row.meets(Feature.KEYS)
def a_task_that_has_only_waited_supersedes_no_letter(q: SimulatedQueue) -> None:
    q.alter(recover=True)
    letters = q.lose(1, dedupe_key="k")
    q.start("new", dedupe_key="k", give_up_at=q.now() + MINUTE)
    assert q.snooze("new", HOUR).dead_reason == "DEADLINE"
    assert q.work(q.complete) == letters


@row.meets(Feature.DEADLINES)
def one_past_the_deadline_makes_a_dead_letter_that_says_why(q: SimulatedQueue) -> None:
    q.alter(recover=True)
    q.start("t", give_up_at=(deadline := q.now() + HOUR))
    q.fail("t")
    assert q.claim() == ["t"]
    assert q.snooze("t", 40 * MINUTE).status == "PENDING"
    q.wait(40 * MINUTE)
    assert (q.claim(), q.task("t").give_up_at) == (["t"], deadline)
    assert q.snooze("t", 40 * MINUTE, "no invoice yet") == ("DEAD", None, "DEADLINE", False)
    letter = q.one("dlq_list", {"queue": "q"})
    assert letter.error_type == "SNOOZED"
    assert letter.message == "the snooze would end after the deadline: no invoice yet"
    assert q.work(q.complete) == []


@row.meets(Feature.DEADLINES)
def the_deadline_that_a_redrive_has_given_ends_it_too(q: SimulatedQueue) -> None:
    [name] = q.lose(1)
    q.on(name, "redrive", give_up_at=q.now() + HOUR)
    assert q.claim() == [name]
    assert q.snooze(name, MINUTE).status == "PENDING"
    q.wait(HOUR)
    assert (q.claim(), q.state(name)) == ([], "DEADLINE")


@row.meets(Feature.DEADLINES)
def the_deadline_ends_that_of_an_extra_attempt(q: SimulatedQueue) -> None:
    name = snooze_a_probe(q, give_up_at=q.now() + 2 * HOUR)
    q.wait(HOUR)
    assert q.claim() == [name]
    assert q.snooze(name, HOUR).status == "DEAD"
    assert q.work(q.complete) == []


@row.meets(Feature.CLAIMING_AHEAD)
def it_does_not_return_to_its_place_in_the_queue(q: SimulatedQueue) -> None:
    for name in "abc":
        q.submit(name)
    assert q.claim(2, "claim_ahead") == ["a", "b"]
    q.snooze("a", NOW)
    q.snooze("b", MINUTE)
    assert [q.claim(1) for _ in range(3)] == [["c"], ["a"], []]
    assert q.claim(function="claim_ahead") == []
    q.wait(MINUTE)
    assert q.claim() == ["b"]


@row.meets(Feature.CANCEL)
def a_task_that_is_cancelled_before_or_after_does_not_come_back(q: SimulatedQueue) -> None:
    q.alter(max_running=1)
    q.start("before")
    q.on("before", "cancel")
    assert q.snooze("before", MINUTE) == ("DEAD", None, None, True)
    q.start("after")  # in the slot that the stale snooze has freed
    q.snooze("after", MINUTE)
    q.on("after", "cancel")
    assert q.work(q.complete, pauses=1) == []
    assert q.state("before") == q.state("after") == "CANCELLED"


@row.meets(Feature.CANCEL)
def a_cancel_by_filter_ends_an_extra_attempt_that_snoozes(q: SimulatedQueue) -> None:
    name = snooze_a_probe(q)
    assert q.one("start_run", "cancel", {"queue": "q"}).done == 1
    q.wait(HOUR)
    assert (q.work(q.complete), q.state(name)) == ([], "CANCELLED")


@row.meets(Feature.WITHDRAWAL)
def a_task_that_is_withdrawn_before_or_after_does_not_come_back(q: SimulatedQueue) -> None:
    q.alter(lane_order="strict")
    q.start("before", dedupe_key="k", lane="a")
    assert q.one("withdraw", "q", "k") == (0, 1)
    assert q.snooze("before", MINUTE) == ("DEAD", None, "CANCELLED", False)
    q.start("after", dedupe_key="k", lane="a")
    q.snooze("after", MINUTE)
    assert q.one("withdraw", "q", "k") == (1, 0)
    q.start("next", lane="a")
    q.complete("next")
    assert q.work(q.complete, pauses=1) == []
    assert q.state("before") == q.state("after") == "CANCELLED"


@row.meets(Feature.WITHDRAWAL)
def a_withdrawal_ends_an_extra_attempt_that_snoozes(q: SimulatedQueue) -> None:
    name = snooze_a_probe(q, dedupe_key="k")
    q.one("withdraw", "q", "k")
    q.wait(HOUR)
    assert (q.work(q.complete), q.state(name)) == ([], "CANCELLED")


@row.meets(Feature.WITHDRAWAL)
def an_extra_attempt_that_was_withdrawn_cannot_snooze(q: SimulatedQueue) -> None:
    name = snooze_a_probe(q, dedupe_key="k")
    q.wait(HOUR)
    assert (q.claim(), q.one("withdraw", "q", "k")) == ([name], (0, 1))
    assert q.snooze(name, MINUTE).status == "DEAD"
    assert (q.work(q.complete), q.state(name)) == ([], "CANCELLED")


@row.meets(Feature.RECOVERY)
def a_dead_letter_snoozes_three_times_and_then_succeeds(q: SimulatedQueue) -> None:
    name = snooze_a_probe(q)
    for snoozes_again in (True, True, False):
        q.wait(HOUR - MINUTE)
        assert q.claim() == []
        q.wait(MINUTE)
        assert q.claim() == [name]
        if snoozes_again:
            assert q.snooze(name, HOUR).status == "PENDING"
    q.complete(name)
    q.wait(PROBE_PAUSE)
    assert q.history(name) == ["FAILED", *["SNOOZED"] * 3, "SUCCEEDED"]
    assert (q.task(name).redrive_count, q.call("recoveries")) == (0, [])


@row.meets(Feature.RECOVERY)
def an_extra_attempt_that_fails_afterwards_puts_the_letter_back(q: SimulatedQueue) -> None:
    name = snooze_a_probe(q)
    snoozed_at = q.now()
    q.wait(HOUR)
    assert (q.claim(), q.fail(name), q.state(name)) == ([name], "DEAD", "EXHAUSTED")
    assert q.task(name).finished_at < snoozed_at
    q.wait(HOUR)
    assert q.work(q.complete) == [name]


@row.meets(Feature.RECOVERY)
def a_probe_proves_nothing_and_frees_its_place(q: SimulatedQueue) -> None:
    first = snooze_a_probe(q, letters=5)
    q.wait(PROBE_PAUSE)
    [second] = q.claim()
    q.complete(second)
    assert sorted([first, second, *q.work(q.complete, pauses=2)]) == sorted(q.ids)
    q.wait(HOUR)
    assert q.claim() == [first]


@row.meets(Feature.RECOVERY)
def letters_that_all_snooze_once_are_all_delivered(q: SimulatedQueue) -> None:
    def handler(name: str) -> None:
        if "SNOOZED" in q.history(name):
            q.complete(name)
        else:
            q.snooze(name, 10 * MINUTE)

    q.alter(recover=True)
    names = q.lose(2 * SLOW_START)
    assert sorted(q.work(handler, pauses=8)) == sorted(2 * names)
    assert q.call("recoveries") == []


@row.meets(Feature.RECOVERY)
def the_end_of_an_outage_does_not_cut_it_short(q: SimulatedQueue) -> None:
    q.alter(recover=True)
    letters = q.lose(3)
    q.start("t")
    q.fail("t")
    q.tick()
    assert q.claim() == ["t"]
    due_at = q.snooze("t", HOUR).next_attempt_at
    assert sorted(q.work(q.complete)) == letters
    assert q.task("t").next_attempt_at == due_at


@row.meets(Feature.SLOW_START)
def it_frees_its_place_and_neither_earns_another_nor_halts_the_run(q: SimulatedQueue) -> None:
    names = q.lose(2 * SLOW_START + 2, "PERMANENT")
    run_id = q.redrive_all()
    for size in (SLOW_START, SLOW_START, 2):
        out = q.claim()
        assert len(out) == size
        for name in out:
            q.snooze(name, HOUR)
        q.wait(MINUTE)
    run = q.one("run_status", run_id)
    assert (run.succeeded, run.died, run.retrying, run.undecided) == (0, 0, 0, len(names))
    q.wait(HOUR)
    assert q.work(q.complete, pauses=1) == names
    run = q.one("run_status", run_id)
    assert (run.state, run.succeeded) == ("DONE", len(names))


@row.meets(Feature.SLOW_START)
def deaths_that_follow_it_still_halt_the_run(q: SimulatedQueue) -> None:
    q.lose(2 * SLOW_START + 2, "PERMANENT")
    run_id = q.redrive_all()
    for name in (first := q.claim()):
        q.snooze(name, MINUTE)
    q.wait(MINUTE)
    assert set(first) <= set(q.claim())
    for name in first:
        q.fail(name, "PERMANENT")
    q.wait(MINUTE)
    assert q.one("run_status", run_id).state == "HALTED"


@row.meets(Feature.EDITS)
def it_keeps_an_edit_and_no_later_redrive_takes_it(q: SimulatedQueue) -> None:
    q.start("t", {"list": "a"})
    q.fail("t", "PERMANENT")
    q.redrive_all(patch={"list": "b"})
    assert (q.claim(), q.fail("t"), q.claim()) == (["t"], "PENDING", ["t"])
    q.snooze("t", HOUR)
    for options in ({"patch": {"list": "c"}}, {}):
        assert q.one("preview_run", "redrive", {"queue": "q"}, options).matched == 0
    q.wait(HOUR)
    assert json.loads(q.one("claim", ["q"], "worker").payload) == {"list": "b"}


@row.meets(Feature.ERASURE)
def its_reason_is_erased_or_masked_and_a_late_one_stores_nothing(q: SimulatedQueue) -> None:
    reason = "waits for ann@example.org"
    for name in ("snoozed", "other"):
        q.start(name)
        q.snooze(name, MINUTE, reason)
    q.start("running")
    result = q.one("erase_many", [q.ids["snoozed"], q.ids["running"]], ["ann@example.org"])
    assert (result.erased, result.kept) == (2, [])
    assert q.snooze("running", MINUTE, reason) == (None, None, None, True)
    assert q.tables_with("ann@example.org") == []
    assert q.on("other", "history").message == "waits for [erased]"
    assert q.work(q.complete, pauses=1) == ["other"]


@row.meets(Feature.EXPORT)
def an_imported_task_keeps_its_due_time_its_budget_and_its_count(q: SimulatedQueue) -> None:
    q.alter(max_attempts=1, max_releases=0)
    q.start("t", give_up_at=q.now() + 2 * HOUR)
    due_at = q.snooze("t", HOUR, "no invoice yet").next_attempt_at
    assert q.export_and_import("t") == q.on("t", "envelope")
    assert (q.task("t").next_attempt_at, q.task("t").attempt_count) == (due_at, 0)
    q.wait(HOUR)
    assert q.claim() == ["t"]
    assert q.snooze("t", HOUR).dead_reason == "DEADLINE"
    assert q.export_and_import("t") == q.on("t", "envelope")
    assert [attempt.detail["snoozes"] for attempt in q.call("history", q.ids["t"])] == [1, 2]


@row.meets(Feature.EXPORT)
def an_extra_attempt_that_snoozes_is_delivered_after_an_import(q: SimulatedQueue) -> None:
    name = snooze_a_probe(q)
    q.export_and_import(name)
    q.wait(HOUR)
    assert q.work(q.complete) == [name]
