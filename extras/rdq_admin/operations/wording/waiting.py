"""Says in words why tasks wait, and what to do about it."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from rdq_runner.text.terminal import shell_word, visible

# For each cause of rdq.why_waiting, and each status without one: sentences and commands in turn.
_EXPLANATIONS: Final = {
    "queue_paused": ("Its queue is paused{reason}. To resume it:", "queue resume {queue}"),
    "queue_max_running": (
        "Its queue already runs as many tasks as it may ({max_running}). To allow more:",
        "queue alter {queue} max_running=N",
    ),
    "paused": ("Its lane is paused{reason}.{ends} To resume it now:", "lane resume {lane}"),
    "breaker": (
        "The circuit breaker of its lane {breaker}. The lane"
        " recovers by itself, and waiting uses up no attempts. To close the breaker now:",
        "lane resume {lane}",
    ),
    "retry_after": (
        "Its lane waits, as the service has asked with Retry-After.{ends} To go on now:",
        "lane resume {lane}",
    ),
    "dead_head": (
        "Its lane keeps a strict order, and an earlier task is a dead letter. To see why it died:",
        "dlq show {head_task_id}",
        "To go on where the lane stopped, once you have fixed the cause:",
        "lane redrive {lane}",
        "To go on without that task:",
        "dlq skip {head_task_id}",
    ),
    "order": (
        "Its lane keeps a strict order, and an earlier task has not finished. To look at that one:",
        "task why {head_task_id}",
    ),
    "max_running": (
        "Its lane already runs as many tasks as it may ({max_running}). To allow more:",
        "lane set {lane} max_running=N",
    ),
    "rate": (
        "Its lane has reached its rate of {per_second:g} per second.{ends} To allow more:",
        "lane set {lane} per_second=N",
    ),
    "key": (
        "Another task with its dedupe key is still running. To look at that one:",
        "task show {running_task_id}",
    ),
    "stopping": (
        "The handler {stopping[handler]} of task {stopping[task_id]} still runs on"
        " {stopping[runner]} after its timeout or cancel, and holds {held}. If it hangs, restart"
        " that runner. To look at its task:",
        "task show {stopping[task_id]}",
    ),
    "locked": (
        "An open transaction has joined it by its dedupe key, or is changing it. It can start when"
        " that transaction has ended. To find long transactions:",
        "doctor",
    ),
    "scheduled": ("It is scheduled to start {when}.",),
    "backoff": (
        "Its next attempt is due {when}. To see how the earlier ones ended:",
        "dlq history {task_id}",
    ),
    "ready": (
        "Nothing holds it back, and it waits for a worker. To see the runners and their backlog:",
        "top",
    ),
    "ready_to_send": (
        "Nothing holds it back, and it waits for an intake to send it to {destination}. To see"
        " whether one runs:",
        "queue show {queue}",
    ),
    "sent": ("It was {words}.",),
    "awaited": (
        "It waits for {words}. If you know that it was handled, or else with FAILED:",
        "task settle {task_id} SUCCEEDED",
    ),
    "presumed": (
        "It does not wait: it did not come back, so its success is presumed. To send it again:",
        "dlq redrive {task_id}",
    ),
    "IN_FLIGHT": ("It does not wait: {runner} is running it, or is about to.",),
    "SUCCEEDED": ("It does not wait: it has succeeded.",),
    "DEAD": (
        "It is a dead letter ({dead_reason}), and runs only if you redrive it. To see why it died:",
        "dlq show {task_id}",
    ),
    "not_recovering": (
        "Recovery is on, but does not take such a letter, has given it up, or was stopped. See:",
        "causes --queue {queue}",
    ),
    "recovering": (
        "It has failed, but rdq keeps trying it by itself until {time}. To see the next probe:",
        "recovery list --queue {queue}",
        "To keep it from running:",
        "task cancel {task_id}",
    ),
    "archived": (
        "It is a dead letter in the archive, which bulk redrives leave out. To bring it back:",
        "dlq restore {task_id}",
    ),
}
# What a handler that outlives its attempt holds, by the cause for which another task waits.
_HELD: Final = {
    "key": "the dedupe key",
    "order": "the turn in this strict lane",
    "max_running": "a place in this lane, which is full",
    "queue_max_running": "a place in this queue, which is full",
}
_CHANGED: Final = ("Its status has just changed. To see it:", "task show {task_id}")

OBSTACLES: Final = {
    "queue_paused": "a paused queue",
    "queue_max_running": "a full queue",
    "paused": "a paused lane",
    "breaker": "a circuit breaker or Retry-After",
    "dead_head": "an earlier dead letter",
    "order": "a lane's order",
    "max_running": "a full lane",
    "rate": "a lane's rate",
    "key": "a running task with the same dedupe key",
}
RELEASES: Final = {
    "queue_paused": "queue resume",
    "paused": "lane resume",
    "breaker": "lane resume",
}
"""The obstacles that a person can end, with the command that does."""
# In a command, a placeholder stands for a longer name.
LONGEST_NAME: Final = 200


def obstacle(held_up_by: Mapping[str, int]) -> str:
    """Name what holds up most tasks of a redrive: "a full lane"."""
    return OBSTACLES[max(held_up_by, key=lambda cause: held_up_by[cause])]


def advice(task: Mapping[str, Any], cause: Mapping[str, Any], when: str | None) -> Iterator[str]:
    """Yield sentences and commands in turn. `when` says in words when the cause ends."""
    detail = cause["detail"]
    values = {
        **task,
        **detail,
        "lane": task["lane"] and lane_arguments(task["queue"], task["lane"]),
        "reason": f" ({detail['reason']})" if "reason" in detail else "",
        "breaker": f"is open, and tries again {when}" if when else "lets only a few tasks through",
        "held": _HELD.get(cause["cause"]),
        "when": when,
        "ends": f" This ends {when}." if when else "",
    }
    name = "ready_to_send" if cause["cause"] == "ready" and task["destination"] else cause["cause"]
    name = "retry_after" if detail.get("state") == "retry_after" else name
    name = "stopping" if "stopping" in detail else name
    for place, template in enumerate(_EXPLANATIONS.get(name, _CHANGED)):
        text = visible(template.format_map(values))
        yield f"rdq-runner {text}" if place % 2 else text


def lane_arguments(queue: str, lane: str) -> str:
    """Return the arguments QUEUE and LANE for a shell; a stranger may have chosen the lane."""
    word = "LANE" if len(lane) > LONGEST_NAME else shell_word(lane)
    return f"{queue} -- {word}" if lane.startswith("-") else f"{queue} {word}"
