"""Calls of 0.7.0 that wait for the upgrade which adds a column to rdq.run.

Each has built its row of that table before it waits, so the row lacks the column.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import psycopg
import pytest

from rdq_runner.schema import schema_files
from rdq_runner.schema.install_statement import install_statement
from tests.runner.schema.ways import as_superuser, execute, session
from tests.support.waiting import PATIENT_FUNCTIONS, wait_until

WITHOUT_THE_COLUMN = "75b5c95c"
LETTERS = 3
# In a strict lane, the first task dies, and a claim parks the others behind it.
SETUP = f"""
select rdq.create_queue('NAME', '{{"lane_order": "strict", "lane_on_dead": "park"}}');
select rdq.submit('NAME', 'NAME', '{{"a": 1}}'::jsonb, lane => 'l')
from generate_series(1, {LETTERS});
select rdq.fail(task_id, claim_token, 'E', error_class => 'PERMANENT')
from rdq.claim('{{NAME}}', 'w');
select from rdq.claim('{{NAME}}', 'w')"""
DEAD = """rdq.dlq_list('{"handler": "NAME"}')"""
WAITS = "select pid from pg_locks where not granted and pid = {}"


def start(verb, options="{}", selection="""filter => '{"handler": "NAME"}'"""):
    return f"select done from rdq.start_run('{verb}', options => '{options}', {selection})"


# Each call has a queue and a handler of its own name.
CALLS = {
    "redrive": start("redrive"),
    "repeatable": start("redrive", '{"request_id": "r"}'),
    "patch": start("redrive", '{"patch": {"a": 2}}'),
    "listed": start("redrive", selection=f"task_ids => array(select task_id from {DEAD})"),
    "purge": start("purge", '{"reason": "r"}'),
    "preview": """select matched from rdq.preview_run('redrive', '{"handler": "NAME"}')""",
    "head": f"select status from {DEAD} d, rdq.redrive(d.task_id) where d.dead_reason <> 'BEHIND'",
}


def the_step():
    return (schema_files.MIGRATIONS / "0065.run_clears_checkpoints.sql").read_text()


@pytest.mark.parametrize("is_owner", [True, False])
@pytest.mark.parametrize("change", [the_step, install_statement])
def test_a_run_that_the_upgrade_overtakes_does_the_same_as_before(
    new_role, installed_by, release_of, change, is_owner
):
    dsn = installed_by(release_of(WITHOUT_THE_COLUMN).install)
    execute(dsn, PATIENT_FUNCTIONS)
    # Another role waits earlier, when its rights are read.
    [(role,)] = execute(dsn, "select current_user") if is_owner else [(new_role(),)]
    if not is_owner:
        execute(dsn, f"select rdq.grant_access('{role}', 'operator')")

    with ThreadPoolExecutor(len(CALLS)) as pool, ExitStack() as stack:
        operators, expected, overtaken = {}, {}, {}
        for name, call in CALLS.items():
            execute(dsn, SETUP.replace("NAME", name))
            operator = operators[name] = stack.enter_context(session(as_superuser(dsn)))
            # A session may choose generic plans from its sixth call on.
            operator(f"set role {role}; set plan_cache_mode = force_generic_plan")
            operator("begin")
            expected[name] = operator(call.replace("NAME", name))
            operator("rollback")
        assert expected == {**{name: [(LETTERS,)] for name in CALLS}, "head": [("PENDING",)]}

        with psycopg.connect(dsn) as upgrade:
            upgrade.execute(change().encode())
            for name, operator in operators.items():
                [(pid,)] = operator("select pg_backend_pid()")
                overtaken[name] = pool.submit(operator, CALLS[name].replace("NAME", name))
                wait_until(lambda pid=pid: execute(as_superuser(dsn), WAITS.format(pid)))

        assert {name: call.result() for name, call in overtaken.items()} == expected

    runs = execute(dsn, "select matched, clear_checkpoint from rdq.run")
    bulk = CALLS.keys() - {"head", "preview"}
    assert sorted(runs) == [(LETTERS - 1, None)] + [(LETTERS, None)] * len(bulk)
