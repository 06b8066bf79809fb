"""yoyo's own command brings what it has installed to the revision of the checkout."""

import shutil

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from rdq_runner import migrate
from rdq_runner.database.version import REVISION
from tests.runner.schema.releases import RELEASES, SIXTH
from tests.runner.schema.ways import dump, execute, with_yoyo, with_yoyos_command, without_retired
from tools import revision
from tools.template import OWNER


def revision_of(dsn):
    return execute(dsn, "select rdq.revision()")[0][0]


@pytest.mark.parametrize("commit", RELEASES)
def test_yoyo_upgrades_each_release_that_it_has_installed(commit, release_of, bare, usual_dump):
    with_yoyo(bare, release_of(commit).folder / "migrations")
    [(_, task)] = execute(bare, "select rdq.create_queue('q'), rdq.submit('q', 'h', 'x'::text)")
    with_yoyos_command(bare)
    assert revision_of(bare) == REVISION
    assert dump(without_retired(bare)) == usual_dump
    assert execute(bare, "select task_id from rdq.claim('{q}', 'w')") == [(task,)]


def test_yoyo_loads_a_revision_without_a_step_and_never_goes_back(bare, tmp_path):
    for folder in ("sql", "migrations", revision.DJANGO):
        shutil.copytree(revision.ROOT / folder, tmp_path / folder)
    for file in revision.PLACES:
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(revision.ROOT / file, tmp_path / file)
    for _ in range(2):
        new = revision.advance(tmp_path)
        with_yoyos_command(bare, tmp_path / "migrations")
        assert revision_of(bare) == new
    with_yoyos_command(bare)
    assert revision_of(bare) == REVISION + 2


def test_yoyo_finishes_an_upgrade_whose_functions_it_could_not_load(release_of, bare):
    with_yoyo(bare, release_of(SIXTH).folder / "migrations")
    with psycopg.connect(bare) as reader:
        reader.execute("select from rdq.endpoints")
        with pytest.raises(AssertionError, match=r"rdq\.endpoints was in use"):
            with_yoyos_command(make_conninfo(bare, options=f"-c role={OWNER} -c lock_timeout=1s"))
    assert revision_of(bare) < REVISION
    with_yoyos_command(bare)
    assert revision_of(bare) == REVISION


def test_migrate_does_not_take_what_yoyo_has_recorded_for_a_newer_schema(bare):
    with_yoyo(bare)
    lines = []
    migrate(bare, report=lines.append, reload=True)
    assert lines == ["loading the functions"]
