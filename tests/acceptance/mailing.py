"""A mailing and a task that waits, for real runners. Files stand for the world outside."""

import os
import signal
from pathlib import Path

from rdq_runner import Handlers, Permanent, Snooze, Transient

handlers = Handlers()

READERS = range(1, 1001)
SNOOZES = 500
BAD_ADDRESSES = (800, 900)
FAILURES = (61, 62, 700)
SHUTDOWN = 200
# The first two come between a mail and its save, the third right after a save.
KILLS_BEFORE_SAVE = (300, 400)
KILL_AFTER_SAVE = 500


@handlers.handler("mailing")
def mailing(task):
    folder = Path(task.text)

    def first_time_at(reader, *places):
        if is_first := reader in places and not (folder / str(reader)).exists():
            (folder / str(reader)).touch()
        return is_first

    for reader in READERS[task.checkpoint() or 0 :]:
        if reader in BAD_ADDRESSES:
            raise Permanent("no such mailbox")
        if first_time_at(reader, *FAILURES):
            raise Transient("the mail server is busy")
        with (folder / "sent").open("a") as sent:
            print(reader, file=sent)
        if first_time_at(reader, SHUTDOWN):
            os.kill(os.getpid(), signal.SIGTERM)
            task.cancellation.wait()
        if first_time_at(reader, *KILLS_BEFORE_SAVE):
            os.kill(os.getpid(), signal.SIGKILL)
        task.save_checkpoint(reader)
        if first_time_at(reader, KILL_AFTER_SAVE):
            os.kill(os.getpid(), signal.SIGKILL)
        task.heartbeat()


@handlers.handler("wait")
def wait(task):
    if task.attempt_no <= task.json():
        raise Snooze(0, "the report is not ready")
