"""The internal times and limits of a runner that its tests change.

They are no options, because the defaults suit every installation. A figure that no test changes
stands beside the code that uses it.
"""

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, kw_only=True)
class Tuning:
    """One runner's internal figures; names that end in ``_seconds`` are in seconds."""

    answer_seconds: float = 30.0
    """Give up a database connection whose server has not answered for this long."""

    longest_pause_seconds: float = 5.0
    """The longest pause between two tries to reach the database; the first ones are shorter."""

    checkpoint_seconds: float = 60.0
    """Hand a task back whose checkpoint could not be read or saved for this long."""

    refused_seconds: float = 30.0
    """Let ``/healthz`` fail when the database has refused every login for this long."""

    outage_grace_seconds: float = 20.0
    """After an outage, leave other runners this long to report and renew before their expired
    leases are reclaimed. It must exceed the longest pause plus the time to open a connection."""

    tick_seconds: float | None = None
    """Call ``rdq.upkeep`` this often when it has no backlog, instead of when it says."""

    least_pause_seconds: float = 0.1
    """Wait at least this long for a task that is due but that the last claim did not return, for
    example because another session is claiming it. After work in lanes the wait is shorter."""

    handlers_first_seconds: float = 0.002
    """Wait this long after a claim before asking when the next task is due. Otherwise the question
    competes with the handlers that just started, which doubles the time until they run."""

    look_again_seconds: float = 0.1
    """Claim again this soon after there was work, then after twice that time, and so on up to the
    poll interval."""

    quick_seconds: float = 0.04
    """An attempt that takes less is quick, and a reason to claim ahead."""

    quick_window_seconds: float = 0.1
    """Claim as many tasks ahead as have ended quickly within this time."""

    longest_wait_seconds: float = 1.0
    """Give back a task that was claimed ahead, and has found no slot for this long."""

    confirm_after_seconds: float = 0.25
    """Start a task that was claimed ahead only if the database has confirmed its lease within this
    time. It is well above the usual wait, so that steady work needs no further heartbeat."""

    misjudged_seconds: float = 60.0
    """Claim nothing ahead for this long after a task has found no slot in time."""

    listener_check_seconds: float = 15.0
    """Check this often that the connection on which nothing is heard still works."""

    listener_answer_seconds: float = 10.0
    """Give up the listener's connection whose server has not answered for this long."""

    blocked_loop_seconds: float = 5.0
    """Check this often that the event loop of async handlers responds."""

    cancel_seconds: float = 1.0
    """How long an async handler has to end after its timeout."""

    least_overdue_limit: int = 64
    """The runner stops when this many handlers still run after their timeout, or four times its
    concurrency if that is more."""

    attempts_per_child: int = 1000
    """Replace a child process after this many attempts, so that memory leaks stay small."""


DEFAULTS: Final = Tuning()
