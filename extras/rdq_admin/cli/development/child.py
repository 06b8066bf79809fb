"""The process in which ``rdq-runner dev`` imports the handlers and runs them."""

import _thread
import logging
import os
import pkgutil
import signal
import sys
import time
from typing import Final, NoReturn

from rdq_admin.cli.development import screen
from rdq_admin.cli.run import end_process
from rdq_runner.execution import greenlets
from rdq_runner.handlers import Handlers, load
from rdq_runner.runner import Runner

GRACE_SECONDS: Final = 2.0
PARENT_SECONDS: Final = 0.5
"""How often to check that ``rdq-runner dev`` is still there."""
LOOPBACK: Final = ("127.0.0.0/8", "::1")


def main(parent: str, source: str, *queues: str) -> NoReturn:
    """Run the handlers of a module on some queues, or on all, for as long as the parent lives."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # Ctrl-C during the imports needs no stack
    # gevent's patch_all() fails beside a thread that `threading` knows of.
    _thread.start_new_thread(_end_with, (int(parent),))
    try:
        if loader := os.environ.get("_RDQ_LOADER"):  # see Caller.loader
            handlers = pkgutil.resolve_name(loader)(source)
        else:
            handlers = load(source) if source else Handlers()
        if greenlets.is_patched_late():
            # Nobody else can start this process with the patch first, as the runner needs it.
            patched = ["-m", "gevent.monkey", "--module", "rdq_admin.cli.development.child"]
            os.execv(sys.executable, [sys.executable, "-u", *patched, parent, source, *queues])
        # After the import, because an application may configure logging there.
        logging.basicConfig(level=logging.INFO)
        screen.show_attempts()
        runner = Runner(
            os.environ["RDQ_DSN"],
            queues=queues or None,
            handlers=handlers,
            grace=GRACE_SECONDS,
            allow_destinations=LOOPBACK,
            log_errors=True,
        )
        screen.prompt(list(handlers), queues, os.environ.get("_RDQ_PROGRAM", "rdq-runner"))
        runner.run()
    except Exception as error:
        screen.crash(error)
        end_process(1)
    end_process(0)


def _end_with(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(PARENT_SECONDS)
    end_process(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
