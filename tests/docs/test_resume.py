"""The guide to checkpoints and snoozes runs as it stands."""

import shlex
from types import SimpleNamespace
from uuid import UUID

import pytest

from rdq_runner import Permanent
from rdq_runner.testing import Sandbox
from tests.support.documents import blocks
from tests.support.in_process import in_process

PAGE = "docs/guides/resume.md"


@pytest.fixture
def rdq(database):
    with Sandbox(database) as sandbox:
        sandbox.create_queue("q")
        yield sandbox


def handlers_of_the_guide(**names):
    exec("".join(blocks(PAGE, "python")), names)
    return names["handlers"]


def test_the_commands_take_the_newsletter_past_its_bad_address(rdq, database):
    sent = []

    def send(reader):
        if reader.id == 61:
            raise Permanent("no such mailbox")
        sent.append(reader.id)

    def readers(after):
        return [SimpleNamespace(id=id_) for id_ in (59, 60, 61, 62) if id_ > (after or 0)]

    handlers = handlers_of_the_guide(send=send, readers=readers)
    [script] = blocks(PAGE, "sh")
    commands = [shlex.split(line)[1:] for line in script.splitlines()]
    task_id = rdq.submit("q", "newsletter", {}, task_id=UUID(commands[0][-1]))
    rdq.drain(handlers)
    assert (rdq.status(task_id), rdq.checkpoint(task_id)) == ("DEAD", 60)

    for words in commands:
        done = in_process(*words, RDQ_DSN=database)
        assert done.returncode == 0, done.stderr
    rdq.drain(handlers)
    assert (rdq.status(task_id), sent) == ("SUCCEEDED", [59, 60, 62])


def test_the_report_is_ordered_once_and_downloaded_when_it_is_ready(rdq):
    report_ids, answers, downloaded = iter([7, 8, 9]), iter([False, False, True]), []
    handlers = handlers_of_the_guide(
        order_report=lambda _: next(report_ids),
        is_ready=lambda _: next(answers),
        download=downloaded.append,
    )
    rdq.submit("q", "fetch_report", {})
    for outcome in ("RELEASED", "RELEASED", "SUCCEEDED"):
        assert rdq.run_one(handlers).outcome == outcome
        rdq.advance(60)
    assert downloaded == [7]
