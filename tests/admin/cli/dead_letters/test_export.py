"""``dlq export`` and ``dlq import`` carry dead letters whole, and say where a file is broken."""

import codecs
import gzip
import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.sql.races.roles import Roles
from tests.support.command_tree import examples
from tests.support.dead_letters import Dead
from tests.support.documents import blocks
from tests.support.waiting import FULL, wait_until
from tools.template import clone, drop

LETTERS, PAYLOAD_BYTES = (100_000, 1000) if FULL else (2000, 24_000)
COMMAND = (sys.executable, "-m", "rdq_runner", "dlq")
# A child starts with the peak of its parent, so a small process in between measures it.
PEAK = (
    "import resource, subprocess, sys; subprocess.run(sys.argv[1:], check=True);"
    "print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)"
)


@pytest.fixture
def other(server: Connection, server_dsn: str) -> Iterator[str]:
    """A second database, with the same queues and no tasks."""
    clone(server, name := f"rdq_test_{uuid4().hex}")
    with psycopg.connect(dsn := make_conninfo(server_dsn, dbname=name)) as db:
        Dead(db)
    yield dsn
    drop(server, name)


def envelopes(dsn: str) -> list[tuple[str]]:
    with psycopg.connect(dsn) as db:
        return db.execute("select md5(rdq.envelope(id)::text) from rdq.task order by id").fetchall()


def peak_mib(*words: str | Path) -> float:
    command = [sys.executable, "-c", PEAK, *COMMAND, *words]
    said = subprocess.run(command, capture_output=True, text=True)
    assert said.returncode == 0, said.stderr
    return int(said.stdout.split()[-1]) / (2**20 if sys.platform == "darwin" else 2**10)


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_many_dead_letters_move_to_another_database_in_flat_memory(
    dead: Dead, db: Connection, database: str, other: str, tmp_path: Path
) -> None:
    db.execute(
        """
        select count(*) from generate_series(1, %s) n, rdq.hand_over_many(
          'payments', array_fill(case when n %% 4 = 0 then 'few' else 'many' end, '{100}'),
          array_fill(convert_to(repeat('x', %s), 'UTF8'), '{100}'), null,
          array_fill(jsonb_build_object('lane', 'lane ' || n, 'error', jsonb_build_object(
            'type', 'E', 'message', 'no. ' || n, 'class', 'PERMANENT'
          )), '{100}')
        )
        """,
        [LETTERS // 100, PAYLOAD_BYTES],
    )
    few, every = tmp_path / "few", tmp_path / "every"
    for small, large in (
        (
            peak_mib("export", "--dsn", database, "--output", few, "--handler", "few"),
            peak_mib("export", "--dsn", database, "--output", every),
        ),
        (peak_mib("import", "--dsn", other, few), peak_mib("import", "--dsn", other, every)),
    ):
        print(f"{small:.0f} MiB for {LETTERS // 4} dead letters, {large:.0f} MiB for {LETTERS}")
        assert large - small < (every.stat().st_size - few.stat().st_size) / 2**20 / 3
    assert len(moved := envelopes(other)) == LETTERS
    assert moved == envelopes(database)


def test_the_commands_of_the_page_restore_what_was_purged_and_a_repeat_changes_nothing(
    rdq: Rdq,
    dead: Dead,
    db: Connection,
    database: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(tmp_path)
    dead.letters(3, payload=b"\0\xff\r\n")
    dead.letters(queue="mails")
    db.execute("""update rdq.attempt set detail = '{"n": 0.10000000000000000001}'""")
    before = envelopes(database)
    export, import_ = examples(*blocks("docs/reference/envelope.md", "sh"))
    assert rdq(*export).stdout == "3 dead letters exported to payments.jsonl\n"
    assert [(p.name, p.stat().st_mode & 0o777) for p in tmp_path.iterdir()] == [(export[-1], 0o600)]
    rdq("dlq", "purge", "--queue", "payments", "--yes")
    assert "exists" in rdq(*export, exits=1).stderr
    assert rdq(*import_).stdout == "3 tasks imported, 0 already known\n"
    assert json.loads(rdq(*import_, "--json").stdout) == {"imported": 0, "known": 3}
    assert envelopes(database) == before
    audit = "select affected, reason from rdq.audit where action = 'import_tasks'"
    assert db.execute(audit).fetchall() == [(3, "to reproduce it")]


def test_the_archive_goes_through_a_pipe(rdq: Rdq, dead: Dead, db: Connection, other: str) -> None:
    archived, _ = dead.letters(2)
    rdq("dlq", "export", "--archived", exits=4)
    db.execute("select rdq.archive(%s)", [archived])
    rdq("dlq", "import", "-", "--dsn", other, stdin=rdq("dlq", "export", "--archived").stdout_bytes)
    listed = json.loads(rdq("dlq", "archived", "--tasks", "--json", "--dsn", other).stdout)
    assert [row["task_id"] for row in listed] == [str(archived)]


def test_a_file_is_read_however_it_was_saved(
    rdq: Rdq, dead: Dead, other: str, database: str
) -> None:
    dead.letters(2, message="Zoë\u2028💳")
    text = rdq("dlq", "export").stdout
    for saved in (
        codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
        text.replace("\n", "\r\n").encode("utf-8-sig"),
        text.replace("\n", "\r").encode(),
        text.replace("\n", "\n\n\ufeff").rstrip("\n\ufeff").encode(),
        gzip.compress(text.encode("utf-16")),
    ):
        counts = json.loads(rdq("dlq", "import", "-", "--dsn", other, "--json", stdin=saved).stdout)
        assert sum(counts.values()) == 2
        assert envelopes(other) == envelopes(database)
    for saved, cause in (
        (text.encode("utf-16-le"), "UTF-16 without a byte order mark"),
        (text.encode("cp1252", "replace"), "line 1 is not UTF-8"),
        (gzip.compress(text.encode())[:-9], "damaged or cut off"),
        (b"PK\3\4\x14\0 and so on", "unpack it"),
        (json.dumps(json.loads(text.split("\n")[0]), indent=2).encode(), "jq -c"),
        (rdq("dlq", "list", "--jsonl").stdout_bytes, "line 1: this is no envelope"),
    ):
        assert cause in rdq("dlq", "import", "-", "--dsn", other, stdin=saved, exits=1).stderr
    assert "is empty" in rdq("dlq", "import", "-", stdin=b"\n", exits=4).stderr


@pytest.mark.parametrize(
    ("spoil", "cause"),
    [
        (lambda line: line[:-9], "it is not JSON"),
        (lambda line: line.replace("no answer", r"secret\u0000"), "unsupported Unicode escape"),
        (lambda line: line.replace('"attempt_no": 1', '"attempt_no": 2'), "the history is incons"),
        (
            lambda line: line.replace('"detail": null', f'"detail": [{"1e131071," * 8}0]'),
            "it has numbers whose exponents add up",
        ),
        (lambda line: line.replace('"payments"', '"missing"'), 'queue "missing" does not exist'),
    ],
)
def test_a_broken_line_is_named_and_those_before_it_are_imported(
    rdq: Rdq, dead: Dead, other: str, spoil: Callable[[str], str], cause: str
) -> None:
    dead.letters(9)
    lines = rdq("dlq", "export").stdout.split("\n")
    lines[6] = spoil(lines[6])
    said = rdq("dlq", "import", "-", "--dsn", other, stdin="\n" + "\n".join(lines), exits=1).stderr
    assert "stopped after line 7: 6 tasks imported" in said
    assert f"Error: line 8: {cause}" in said
    assert "secret" not in said
    assert len(envelopes(other)) == 6


def test_an_export_that_stops_does_not_look_complete(
    rdq: Rdq, dead: Dead, db: Connection, database: str, tmp_path: Path
) -> None:
    db.execute("""select rdq.alter_queue('mails', '{"redact": ["$.order"]}')""")
    dead.letters(queue="mails")
    dead.letters(4, payload="x" * 1_000_000)  # they fill the first page
    with ExitStack() as stack:
        roles = Roles(database, stack)
        inspector = roles.grant(roles.create("inspector"), "inspector", "*")
        export = ("dlq", "export", "--dsn", make_conninfo(database, options=f"-c role={inspector}"))
        assert "--allow-redacted" in rdq(*export, "--output", tmp_path / "file", exits=1).stderr
        assert not list(tmp_path.iterdir())
        cut, redacted = rdq(*export, exits=1), rdq(*export, "--allow-redacted")
    assert "stopped: the export is incomplete" in cut.stderr
    assert "warning: 1 of them cannot be imported" in redacted.stderr
    for written, cause in (
        (cut, "line 4: the file ends within"),
        (redacted, "line 5: the envelope is red"),
    ):
        assert cause in rdq("dlq", "import", "-", stdin=written.stdout_bytes, exits=1).stderr


def test_a_patch_has_the_same_limit_on_exponents_which_texts_have_not(rdq: Rdq, dead: Dead) -> None:
    [task_id] = dead.letters(message="1e131071 " * 8)
    rdq("dlq", "import", "-", stdin=rdq("dlq", "export").stdout)
    patch = f'{{"a": [{"1E+131071," * 8}0]}}'
    assert "exponents" in rdq("dlq", "redrive", task_id, "--patch", patch, exits=2).stderr


def test_two_imports_of_one_file_take_turns(
    rdq: Rdq, dead: Dead, db: Connection, other: str, tmp_path: Path
) -> None:
    dead.letters(3)
    rdq("dlq", "export", "--output", file := tmp_path / "file")
    backwards = f"[{','.join(reversed(file.read_text().splitlines()))}]"
    with psycopg.connect(other) as first:
        first.execute("alter function rdq._lock_selected_queues set lock_timeout = 0")
        first.commit()
        first.execute("select count(*) from rdq.import_tasks(%s)", [backwards])
        second = subprocess.Popen(
            [*COMMAND, "import", file, "--dsn", other], stdout=subprocess.PIPE
        )
        waiting = "select from pg_stat_activity where %s = any (pg_blocking_pids(pid))"
        wait_until(lambda: db.execute(waiting, [first.info.backend_pid]).rowcount)
    assert second.communicate()[0] == b"0 tasks imported, 3 already known\n"
