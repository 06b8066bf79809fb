"""Tables, colours, the live view, and completion."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from rdq_admin.cli.dead_letters.browse import LIST_COLUMNS
from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.dead_letters import Dead
from tests.support.terminal import Terminal
from tests.support.waiting import wait_until

SCRIPT = Path(sys.executable).with_name("rdq-runner")


def lines(text: str) -> list[str]:
    """Return the lines of a terminal without colours."""
    return re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", text).replace("\r", "").splitlines()


def test_a_terminal_has_colour_and_a_pipe_has_none(database: str, rdq: Rdq, dead: Dead) -> None:
    dead.letters()
    with Terminal(database, "dlq", "list", columns=200) as terminal:
        assert terminal.ended() == 0
    assert "\x1b[31mPERMANENT" in terminal.output
    with Terminal(database, "dlq", "list", columns=200, NO_COLOR="1") as plain:
        assert plain.ended() == 0
    assert "\x1b[31m" not in plain.output
    assert "PERMANENT" in plain.output
    assert "\x1b" not in rdq("dlq", "list").stdout


def test_a_heading_does_not_get_the_colour_of_a_state(database: str, dead: Dead) -> None:
    dead.letters()
    with Terminal(database, "causes") as terminal:
        assert terminal.ended() == 0
    assert "\x1b[1mfailing" in terminal.output


@pytest.mark.parametrize("columns", [20, 60, 80, 120, 300])
def test_a_narrow_terminal_shows_fewer_columns_and_cuts_none(
    database: str, dead: Dead, columns: int
) -> None:
    ids = dead.letters(3, message="a message that is longer than many a terminal " * 4)
    with Terminal(database, "dlq", "list", columns=columns) as terminal:
        assert terminal.ended() == 0
    shown = lines(terminal.output)
    header = "\n".join(shown).partition("─")[0].split()
    if columns >= 60:
        assert all(any(str(task_id) in line for line in shown) for task_id in ids)
        assert max(map(len, shown)) <= columns
        known = [*LIST_COLUMNS]
        assert header == [name for name in known if name in header]
        left_out = [name for name in known if name != "lane" and name not in header]
        assert ("use --wide to also see" in terminal.output) == bool(left_out)
    if columns == 80:
        assert header[:3] == ["task_id", "dead_at", "queue"]
        assert header[-2:] == ["error_type", "message"]


def test_a_pipe_gets_whole_lines_with_aligned_columns(rdq: Rdq, dead: Dead) -> None:
    dead.letters(message="é" * 150)
    dead.letters(message="漢字")
    header, *rows = rdq("dlq", "list").stdout.splitlines()
    assert header.split()[-1] == "message"
    assert rows[1].endswith("é" * 150)
    place = header.index("message")
    assert [row[place] for row in rows] == ["漢", "é"]


def test_top_shows_queues_runners_and_redrives_until_ctrl_c(
    database: str, rdq: Rdq, dead: Dead, db: Connection
) -> None:
    dead.letters(30)
    db.execute("select rdq.runner_seen('runner-1', 'host', '1', 'v7', array['payments'], 8, 2)")
    rdq("dlq", "redrive", "--all", "--yes", "--per-second", "0.01")
    with Terminal(database, "top", "--interval", "0.05", columns=160) as terminal:
        for shown in ("payments", "runner-1", "v7", "RUNNING", "Ctrl-C to quit"):
            terminal.expect(shown)
        terminal.expect("mails", times=3)
        dead.letters(7, queue="mails")
        terminal.expect(" 7 ")
        terminal.interrupt()
        assert terminal.ended() == 0
    assert "Traceback" not in terminal.output


def test_top_survives_a_lost_connection(database: str, dead: Dead, db: Connection) -> None:
    with Terminal(database, "top", "--interval", "0.05", PGAPPNAME="top") as terminal:
        terminal.expect("payments")
        end = (
            "select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'top'"
        )
        wait_until(lambda: bool(db.execute(end).fetchall()))
        terminal.expect("the database is unavailable, trying again")
        before = terminal.output.count("payments")
        terminal.expect("payments", times=before + 1)
        terminal.interrupt()
        assert terminal.ended() == 0


def test_top_prints_one_snapshot_to_a_pipe_and_a_line_per_update_as_jsonl(
    database: str, rdq: Rdq, dead: Dead
) -> None:
    dead.letters(2)
    once = json.loads(rdq("top", "--json").stdout)
    assert list(once) == ["queues", "runners", "redrives"]
    assert [queue["dead"] for queue in once["queues"]] == [0, 2]
    assert "payments" in rdq("top").stdout
    with Terminal(database, "top", "--jsonl", "--interval", "0.05", piped=True) as terminal:
        assert terminal.process.stdout is not None
        for _ in range(3):
            assert list(json.loads(terminal.process.stdout.readline())) == list(once)
        terminal.interrupt()
        assert terminal.ended() == 0


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_a_shell_completes_commands(shell: str) -> None:
    script = subprocess.run(
        [SCRIPT, "completion", shell], capture_output=True, text=True, check=True
    ).stdout
    assert "_RDQ_RUNNER_COMPLETE" in script
    words = {"bash": "rdq-runner dlq re", "zsh": "rdq-runner dlq re", "fish": "rdq-runner dlq"}
    answer = subprocess.run(
        [SCRIPT],
        env={
            **os.environ,
            "_RDQ_RUNNER_COMPLETE": f"{shell}_complete",
            "COMP_WORDS": words[shell],
            "COMP_CWORD": "re" if shell == "fish" else "2",
        },
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    assert "redrive" in answer
    assert "purge" not in answer


def test_bash_accepts_the_completion_script(tmp_path: Path) -> None:
    command = f'source <("{SCRIPT}" completion bash) && complete -p rdq-runner'
    done = subprocess.run(["bash", "-c", command], capture_output=True, text=True)
    assert "complete" in done.stdout
    assert done.stderr == ""
