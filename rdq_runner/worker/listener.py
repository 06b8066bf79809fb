"""Listens for PostgreSQL's notifications of due tasks, dead letters, pauses, cancels and breakers.

Some poolers lend a server session for one transaction only, as PgBouncer does in transaction mode.
They may accept LISTEN, but no notification ever arrives. A probe detects this. The runner then logs
a warning once and relies on polling. It also polls while it gets no connection to listen on.
In both cases it claims nothing ahead.
"""

import logging
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import Final
from uuid import UUID, uuid4

import orjson
import psycopg

from rdq_runner.database.functions import Functions
from rdq_runner.database.session_loop import Loop
from rdq_runner.database.sessions import Database, Session, is_conflict
from rdq_runner.text.logs import LogThrottle, log

# How long `stop` may go unnoticed. A notification is heard at once.
LISTEN_SECONDS: Final = 0.5
# How long to wait for a probe, in units of LISTEN_SECONDS.
PROBE_ROUNDS: Final = 6
# How long to poll before the next probe. The pooler may be gone by then.
DEAF_SECONDS: Final = 3600.0


class Listener(Loop):
    """Calls `due` for each notification about the runner's queues, and after each (re)connect.

    The call after connecting makes the runner claim once after it has begun to listen, so no task
    falls between the two.

    :param due: called when a task may be due, with the queue if a notification names it.
    :param died: called for each dead letter that a session of this runner has caused, with the
        payload of the notification and the purpose of the session. This session does the listening
        because it reads all the time. One that does not would fill the server's notification queue.
    :param paused: called with the name of one of the runner's queues that was paused.
    :param cancelled: called with cancelled tasks of these queues that a runner had claimed ahead.
    :param listening: called with False when notifications may be missed, as at first, and with True
        when they arrive from now on.
    """

    def __init__(
        self,
        database: Database,
        queues: Sequence[str] | None,
        due: Callable[[str | None], None],
        died: Callable[[str, str], None],
        paused: Callable[[str], None],
        cancelled: Callable[[set[UUID]], None] = lambda task_ids: None,
        listening: Callable[[bool], None] = lambda is_listening: None,
    ) -> None:
        super().__init__(Session(database, "listener", self._opened))
        self._database = database
        self._queues = queues
        self._due = due
        self._died = died
        self._paused = paused
        self._cancelled = cancelled
        self._listening = listening
        self._deaf = False
        self._warned = False
        self._check_at = 0.0
        self._log_throttle = LogThrottle()
        self.session.patience = database.tuning.listener_answer_seconds
        database.optional.add(self.session.purpose)
        listening(False)

    def step(self, rdq: Functions) -> float:
        """Listen for a moment."""
        if self._deaf:
            self.session.close()
            return DEAF_SECONDS
        if time.monotonic() >= self._check_at:
            rdq.check_listening()
            self._plan_check()
        for notice in rdq.notices(timeout=LISTEN_SECONDS):
            if notice.channel == "rdq_dead":
                if session := self._database.backends.get(notice.pid):
                    self._died(notice.payload, session)
            elif notice.channel == "rdq_lane":
                self._breaker_switched(notice.payload)
            elif notice.channel == "rdq_cancel":
                self._tasks_cancelled(notice.payload)
            elif not self._works_on(notice.payload):
                pass
            elif notice.channel == "rdq_pause":
                self._paused(notice.payload)
            else:
                self._due(notice.payload)
        return 0

    def failed(self, error: psycopg.Error) -> float:
        """Return the pause before the next try, and say so if only the listener is missing."""
        if not is_conflict(error):  # which leaves the session as it is
            self._listening(False)
        database, event = self._database, "cannot listen: the runner polls"
        is_alone = self.session.purpose in database.missing and not database.out
        if is_alone and self._log_throttle.allows(event):
            log(logging.WARNING, event, reason=next(iter(str(error).splitlines()), None))
        return super().failed(error)

    def _works_on(self, queue: str) -> bool:
        return self._queues is None or queue in self._queues

    def _tasks_cancelled(self, payload: str) -> None:
        """Pass on the ids of a cancel. Ignore other payloads: any role can notify."""
        with suppress(ValueError):
            match orjson.loads(payload):
                case {"queue": str(queue), "task_ids": [*ids]} if self._works_on(queue):
                    self._cancelled({UUID(each) for each in ids if isinstance(each, str)})

    def _breaker_switched(self, payload: str) -> None:
        """Log that a lane has stopped or goes on. Ignore other payloads: any role can notify."""
        try:
            notice = orjson.loads(payload)
        except orjson.JSONDecodeError:
            return
        match notice:
            case {"queue": str(queue)} if not self._works_on(queue):
                pass
            case {"retry_after": True, "state": "CLOSED"}:
                self._due(None)
            case {"retry_after": True, "queue": str(queue), "open_until": end}:
                log(logging.INFO, "lane waits, as asked", queue=queue, until=str(end))
            case {"queue": str(queue), "state": "OPEN", "open_until": str(end)}:
                log(logging.WARNING, "breaker opened", queue=queue, open_until=end)
            case {"queue": str(queue), "state": "CLOSED"}:
                log(logging.INFO, "breaker closed", queue=queue)
                self._due(None)

    def _opened(self, rdq: Functions) -> None:
        self._listening(False)
        self._deaf = not hears(rdq, self._database, self.stopping.is_set)
        self._database.sessions_last = not self._deaf
        if not self._deaf:
            rdq.listen()
            self._plan_check()
            self._listening(True)
            self._due(None)
        elif not self._warned and not self.stopping.is_set():
            self._warned = True
            log(logging.WARNING, "cannot listen behind this pooler: the runner polls")

    def _plan_check(self) -> None:
        self._check_at = time.monotonic() + self._database.tuning.listener_check_seconds


def hears(rdq: Functions, database: Database, stopped: Callable[[], bool] = lambda: False) -> bool:
    """Whether notifications of other sessions arrive on this connection.

    The probe is sent by a second connection, because a session hears its own notifications through
    any pooler. It uses a channel of its own: a server session that goes back to the pool continues
    to listen, and its next client would otherwise be notified of every submitted task.

    :param stopped: returns True to end the probe early.
    :raises psycopg.Error: a call or the second connection failed.
    """
    if rdq.is_direct():
        return True
    try:
        rdq.listen_to_probes()
    except psycopg.errors.FeatureNotSupported:
        return False
    token = uuid4().hex
    with closing(database.connect()) as other:
        Functions(other).send_probe(token)
    return any(
        token in [notice.payload for notice in rdq.notices(timeout=LISTEN_SECONDS)]
        for _ in range(PROBE_ROUNDS)
        if not stopped()
    )
