"""What ``rdq-runner dev`` shows of the runner's log."""

import logging
import re

from rdq_admin.cli.development import screen
from rdq_runner import Handlers, Runner, Snooze
from rdq_runner.text.logs import LOGGER, log


def test_a_warning_shows_each_field_once(monkeypatch, capsys):
    for name in ("handlers", "propagate", "disabled"):
        monkeypatch.setattr(LOGGER, name, getattr(LOGGER, name))
    level = LOGGER.level
    try:
        screen.show_attempts()
        log(logging.WARNING, "lease lost", task="t1", attempt=1)
    finally:
        LOGGER.setLevel(level)
    _time, shown = capsys.readouterr().out.split(" ", 1)
    assert shown == "lease lost task=t1 attempt=1\n"


def test_a_task_that_keeps_snoozing_does_not_fill_the_screen(monkeypatch, capsys, database, db):
    for name in ("handlers", "propagate", "disabled"):
        monkeypatch.setattr(LOGGER, name, getattr(LOGGER, name))
    monkeypatch.setattr(screen, "_SNOOZE_SECONDS", 3600)
    level, handlers, delays = LOGGER.level, Handlers(), [86400, 0, 0]

    @handlers.handler("h")
    def wait(task):
        raise Snooze(delays.pop(), "busy")

    db.execute("""select rdq.create_queue('q', '{"lease": "1 hour"}')""")
    db.execute("select rdq.submit('q', 'h', 'x', give_up_at => now() + '2 hours')")
    try:
        screen.show_attempts()
        Runner(database, queues=["q"], handlers=handlers, log_errors=True).run(until_idle=True)
    finally:
        LOGGER.setLevel(level)
    assert re.findall(r"q/h: (.*)", capsys.readouterr().out) == [
        "attempt 1 snoozed for 0 s (busy)",
        "it may wait no longer, and is now a dead letter (DEADLINE)",
    ]
