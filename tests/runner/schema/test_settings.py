"""A queue that the last release has stored keeps every setting in effect."""

import pytest

from rdq_runner.schema import schema_files
from tests.runner.schema.releases import LATEST
from tests.runner.schema.ways import WAYS, execute, session, with_psql, with_runner
from tests.support.in_process import in_process

FILE = """
[queues.plain]
[queues.search]
dedupe_while = "waiting"
[queues.payments]
max_attempts = 3
"""
BY_HAND = """
select rdq.create_queue('unnamed'), rdq.alter_queue('payments', '{
  "redact": ["$.card"], "ambiguous_attempts": 1, "vanish_limit": 1, "lane_order": "strict",
  "handlers": {"refund": {"max_attempts": 2}}
}')"""
SETTINGS = "select queue, settings from rdq.queue_settings"
SUBMIT = "select rdq.submit('{}', 'h', 'x', dedupe_key => 'k')"
STEP = schema_files.text("../migrations/0069.live_keys.sql")


def joins_a_running_task(run, queue):
    first = run(SUBMIT.format(queue))
    assert run(f"select task_id from rdq.claim('{{{queue}}}', 'w')") == first
    return run(SUBMIT.format(queue)) == first


@pytest.mark.parametrize("upgrade", WAYS)
def test_through_the_upgrade_and_the_next_apply(installed_by, release_of, upgrade, tmp_path):
    dsn = installed_by(release_of(LATEST).install)
    (file := tmp_path / "rdq.toml").write_text(FILE)
    release_of(LATEST).run(dsn, "apply", "--config", str(file))
    execute(dsn, BY_HAND)
    before = dict(execute(dsn, SETTINGS))

    upgrade(dsn)
    for options in ["--dry-run"], []:
        done = in_process("apply", "--config", file, *options, RDQ_DSN=dsn)
        assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "nothing to change")

    with session(dsn) as run:
        run("select rdq.create_queue('plain'), rdq.create_queue('later')")
        # psql keeps no records, so it runs the step again, as may migrate after it.
        run(STEP)
        after = dict(run(SETTINGS))
        assert {
            queue: {key: after[queue][key] for key in before[queue]} for queue in before
        } == before
        joins = [joins_a_running_task(run, queue) for queue in ("plain", "search", "later")]
        assert joins == [True, False, False]


def test_also_if_the_step_has_missed_it(installed_by, release_of):
    dsn = installed_by(release_of(LATEST).install)
    execute(dsn, "select rdq.create_queue('meanwhile')")
    with_psql(dsn)
    # As on a subscriber, or if the last release creates the queue just after the step.
    execute(dsn, "delete from rdq.queue_setting; select rdq.create_queue('later')")
    assert execute(dsn, "select queue, dedupe_while from rdq.queues order by 1") == [
        ("later", "waiting"),
        ("meanwhile", "live"),
    ]
    with_runner(dsn)
    with session(dsn) as run:
        assert joins_a_running_task(run, "meanwhile")
        assert not joins_a_running_task(run, "later")
