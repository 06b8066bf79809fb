"""A run that a client of 0.7.0 starts just while the upgrade adds a column to rdq.run.

The call has built its row before it waits for the table, so the row lacks the column. That fails.
"""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from rdq_runner.schema import schema_files
from rdq_runner.schema.install_statement import install_statement
from tests.runner.schema.load import OVERTAKEN
from tests.runner.schema.ways import as_superuser, execute, session
from tests.support.waiting import PATIENT_FUNCTIONS, wait_until

WITHOUT_THE_COLUMN = "75b5c95c"
LETTERS = 3
CALLS_UNTIL_GENERIC_PLANS = 7
SETUP = f"""
select rdq.create_queue('q');
select rdq.submit('q', 'h', 'x'::text, error => '{{"type": "E", "class": "PERMANENT"}}')
from generate_series(1, {LETTERS})"""
LETTERS_AND_RUNS = "select (select count(*) from rdq.dead), (select count(*) from rdq.run)"
WAITS = "select pid from pg_locks where not granted and pid = {}"


def the_step():
    return (schema_files.MIGRATIONS / "0065.run_clears_checkpoints.sql").read_text()


@pytest.mark.parametrize(
    ("change", "verb"), [(the_step, "redrive"), (the_step, "purge"), (install_statement, "redrive")]
)
def test_an_overtaken_start_changes_nothing_and_works_when_it_is_repeated(
    installed_by, release_of, change, verb
):
    dsn = installed_by(release_of(WITHOUT_THE_COLUMN).install)
    execute(dsn, PATIENT_FUNCTIONS)
    execute(dsn, SETUP)
    start = f"""select done from rdq.start_run('{verb}', '{{"queue": "q"}}', '{{"reason": "r"}}')"""

    with ThreadPoolExecutor() as pool, session(dsn) as operator, psycopg.connect(dsn) as upgrade:
        [(pid,)] = operator("select pg_backend_pid()")
        for _ in range(CALLS_UNTIL_GENERIC_PLANS):
            operator(f"begin; {start}; rollback")
        upgrade.execute(change().encode())
        overtaken = pool.submit(operator, start)
        wait_until(lambda: execute(as_superuser(dsn), WAITS.format(pid)))
        upgrade.commit()

        with pytest.raises(psycopg.Error, match=OVERTAKEN):
            overtaken.result()
        assert operator(LETTERS_AND_RUNS) == [(LETTERS, 0)]
        assert operator(start) == [(LETTERS,)]
        assert operator(LETTERS_AND_RUNS) == [(0, 1)]
