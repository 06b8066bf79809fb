"""What the page for the night tells people to type does what it says, from top to bottom.

So does commands.sh, which has the other commands for operators.
"""

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from click.testing import CliRunner

from rdq_admin.cli.exits import Exit
from rdq_admin.cli.program import main
from rdq_runner import Ambiguous, Handlers, Runner, Task
from tests.admin.cli import conftest as cli
from tests.admin.cli.operate.test_failing_redrives import fail_again
from tests.conftest import Connect, Connection
from tests.support import night_page
from tests.support.command_tree import EVERYTHING, parse
from tests.support.dead_letters import Dead
from tests.support.documents import blocks
from tests.support.waiting import wait_until
from tools.postgres import embedded_binaries

# The commands take turns in one session, which plans rdq's functions once.
warm, database, db = cli.warm, cli.database, cli.db

# What the page does in the end, with the command line and with SQL.
ACTIONS = {
    "pause_queue",
    "resume_queue",
    "redrive_where",
    "pause_redrive",
    "resume_redrive",
    "cancel_redrive",
    "redrive",
    "purge",
    "start_purge",
    "purge_batch",
    "cancel",
}
ACTIONS_OF_PAGE = ACTIONS | {"pause_lane", "resume_lane", "note_cause"}
ACTIONS_OF_PAGE |= {"start_archive", "archive", "start_restore", "restore"}
ACTIONS_OF_COMMANDS = ACTIONS - {"purge"} | {"create_queue", "alter_queue", "start_cancel"}
ACTIONS_OF_COMMANDS |= {"set_lane", "pause_lane", "resume_lane", "skip"}
ACTIONS_OF_COMMANDS |= {"note_cause", "alter_redrive", "revert_redrive", "cancel_purge"}
ACTIONS_OF_COMMANDS |= {"create_token", "revoke_token", "revert", "settle_task"}
ACTIONS_OF_COMMANDS |= {"retry_now", "retry_now_batch", "regroup", "start_archive", "archive"}
ACTIONS_OF_COMMANDS |= {"cancel_where", "erase"}
ACTIONS_OF_COMMANDS |= {"start_restore", "restore", "stop_recovery", "resume_recovery"}
ID = f"'{night_page.ID}'"
CAUSE = f"""'{{"queue": "payments", "fingerprint": "{night_page.FINGERPRINT}"}}'"""
LETTERS = """rdq.dlq_list('{"queue": "payments"}')"""
STATEMENTS = [
    "set rdq.actor = 'ada';",
    "select rdq.pause_queue('payments');",
    "select rdq.resume_queue('payments');",
    f"select * from rdq.start_run('redrive', {CAUSE});",
    """select * from rdq.dlq_timeline('{"queue": "payments"}', '5 minutes', 20);""",
    """select * from rdq.dlq_totals('{"queue": "payments"}', 'error_type');""",
    """select * from rdq.dlq_list('{"lane": "acme", "message": "422 Unprocessable"}');""",
    """select * from rdq.dlq_list('{"queue": "payments", "error_class": "AMBIGUOUS"}');""",
    f"select * from rdq.history({ID});",
    f"select rdq.pause_run({ID});",
    f"select rdq.resume_run({ID});",
    f"select * from rdq.dlq_groups(jsonb_build_object('redrive_id', {ID}));",
    f"select rdq.cancel_run({ID});",
    f"""
    select r.*
    from (
      select * from rdq.audit_log where task_id = {ID} and before ?| '{{payload}}'
      order by id desc limit 1
    ) edit
    cross join rdq.redrive(edit.task_id, decode(edit.before ->> 'payload', 'base64')) r;
    """,
    f"select seen_at from rdq.preview_run('purge', {CAUSE}) \\gset",
    f"select * from rdq.start_run('purge', {CAUSE}, jsonb_build_object('seen_at', :'seen_at'));",
    f"select rdq.purge({ID});",
    f"select rdq.cancel({ID});",
]
"""The steps that the page shows only for the shell, in SQL."""
SERVING = {"run", "dev", "console", "exporter"}
"""These end only when they are stopped. Their own tests run them, as processes."""

handlers = Handlers()


@handlers.handler("charge")
def charge(task: Task) -> None:
    """Succeed: the cause is gone."""


@handlers.handler("lose")
def lose(task: Task) -> None:
    """Fail, and leave in doubt what has happened."""
    raise Ambiguous("sent, no answer")


class Scene:
    """Dead letters of which there are always enough, and redrives to speak of."""

    def __init__(self, db: Connection, connect: Connect) -> None:
        self._db, self._connect = db, connect
        self._locker: Connection | None = None
        self._dead = Dead(db)
        db.execute("select rdq.submit('mails', 'newsletter', 'x', run_at => now() + '1 hour')")

    def set_for(self, text: str) -> str:
        """Make true what somebody who types this has before them; return it with real ids."""
        if self._locker:  # its lock was for an earlier line
            self._locker.close()
        # Only the lines about a blocked lane speak of a strict queue.
        self._db.execute("""select rdq.alter_queue('payments', '{"lane_order": "free"}')""")
        # The newest is spoken of. A redrive that is still running may take any older one.
        self._dead.letters(60 if self._dead.count() < 40 else 1)
        if "AMBIGUOUS" in text:
            self._lose_one()
        if "422 Unprocessable" in text:
            self._leave_one_in_a_lane()
        if "rdq-runner erase" in text:
            self._dead.letters(queue="mails", payload='{"email": "kim@shop.example"}')
        if "InvalidOrder" in text:
            self._leave_one_for_a_month()
        if re.search(r"rdq-runner retr(ies|y-now)", text):
            task_id, fingerprint = self._let_one_wait_for_a_retry()
            return text.replace(night_page.ID, task_id).replace(night_page.FINGERPRINT, fingerprint)
        if re.search(r"rdq-runner recovery .*webhooks", text):
            return text.replace(night_page.FINGERPRINT, self._dead.outage(1, queue="webhooks"))
        if "dlq regroup" in text:
            [outdated] = self._dead.letters()
            outdate = "update rdq.dead set fingerprint = %s where task_id = %s"
            self._db.execute(outdate, [night_page.FINGERPRINT, outdated])
        if re.search(r"dlq archive .*--lane", text):
            self._leave_one_in_a_lane()
        if re.search(r"runs pause|pause_run", text):
            self._begin_a_slow_one()
        if "task settle" in text:
            return text.replace(night_page.ID, self._send_one_to_its_broker())
        if "token revoke" in text:
            return text.replace("0123456789abcdef", self._one("id", "rdq.tokens"))
        text = text.replace("token create checkout", f"token create {self._db.info.user}")
        text = text.replace(night_page.FINGERPRINT, str(self._one("fingerprint", LETTERS)))
        text = text.replace(night_page.ID, str(self._subject(text)))
        if re.search(r"dlq revert \S+ 42", text):
            edit = self._one("id", "rdq.audit_log where action = 'redrive' order by at desc")
            text = text.replace(" 42", f" {edit}")
        return text

    def _subject(self, text: str) -> object:
        if "runs revert" in text:
            edit = "select run_id from rdq.start_run('redrive', task_ids => %s, payloads => '{1}')"
            return self._db.execute(edit, [self._dead.letters(queue="mails")]).fetchall()[0][0]
        if re.search(r"--redrive|'redrive_id'", text):
            return self._let_one_die_again()
        steers = r"runs (watch|show|tasks|alter|pause|resume|cancel .*not fixed)"
        if re.search(rf"{steers}|(pause|resume|cancel)_run", text):
            return self._one("run_id", "rdq.runs where verb = 'redrive'")
        if "runs cancel" in text:
            return self._begin_a_purge_that_cannot_end()
        if re.search(r"lane redrive|dlq skip", text):
            return self._block_a_lane()
        if re.search(r"task cancel|rdq\.cancel", text):
            query = "select rdq.submit('payments', 'charge', 'x', run_at => now() + '1 hour')"
            [(task_id,)] = self._db.execute(query).fetchall()
            return task_id
        task_id = self._one("task_id", LETTERS)
        if re.search(r"dlq revert|before \?\|", text):
            self._edit(task_id)
        return task_id

    def _let_one_wait_for_a_retry(self) -> tuple[str, str]:
        """Return its id and its fingerprint. No runner serves its queue."""
        self._db.execute("""select rdq.create_queue('shipping', '{"ladder": ["1 hour"]}')""")
        query = "select rdq.submit('shipping', 'ship', 'x', lane => 'acme', error => %s)"
        [(task_id,)] = self._db.execute(query, ['{"type": "TimeoutError"}']).fetchall()
        return str(task_id), self._one("fingerprint", "rdq.retry_groups()")

    def _send_one_to_its_broker(self) -> str:
        task_id = str(uuid4())
        self._db.execute(
            f"""
            select rdq.create_queue('orders');
            select rdq.source_seen('orders', 'kafka', true, '1 hour', '1 hour');
            select rdq.take_in('orders', '[{{"id": "{task_id}"}}]', '{{x}}', '{{x}}');
            select rdq.redrive('{task_id}');
            """
        )
        [claim] = self._db.execute(
            "select array[task_id], array[claim_token] from rdq.claim('{orders}', 'intake', 1)"
        )
        self._db.execute("select rdq.origins(%s, %s)", claim)
        self._db.execute("select rdq.sent(%s, %s, '{orders}')", claim)
        return task_id

    def _let_one_die_again(self) -> object:
        self._dead.letters(11, queue="mails")  # one more than go first, so that it does not end
        run_id = self._one("run_id", """rdq.start_run('redrive', '{"queue": "mails"}')""")
        self._dead.work(succeed=False, queue="mails")
        return run_id

    def _block_a_lane(self) -> object:
        self._db.execute("""select rdq.alter_queue('payments', '{"lane_order": "strict"}')""")
        query = "select rdq.submit('payments', 'charge', 'x', lane => 'acme', error => %s)"
        [(task_id,)] = self._db.execute(query, ['{"class": "PERMANENT"}']).fetchall()
        return task_id

    def _leave_one_for_a_month(self) -> None:
        self._dead.letters(1, error_type="InvalidOrder")
        self._db.execute(
            """
            update rdq.dead set dead_at = dead_at - interval '1 month'
            where error_type = 'InvalidOrder'
            """
        )

    def _leave_one_in_a_lane(self) -> None:
        query = "select rdq.submit('payments', 'charge', 'x', lane => 'acme', error => %s)"
        self._db.execute(query, ['{"class": "PERMANENT", "message": "422 Unprocessable"}'])
        self._db.execute("update rdq.dead set dead_at = now() - '1 day'::interval where seq > 0")

    def _edit(self, task_id: object) -> None:
        query = "select rdq.redrive(%s, 'edited', run_at => now() + interval '1 hour')"
        self._db.execute(query, [task_id])
        self._db.execute("select rdq.cancel(%s)", [task_id])

    def _begin_a_slow_one(self) -> None:
        query = "select rdq.start_run('redrive', %s, %s)"
        self._db.execute(query, ['{"queue": "payments"}', '{"per_second": 0.1}'])

    def _begin_a_purge_that_cannot_end(self) -> object:
        self._db.execute("select rdq.create_queue('spam')")
        _, locked = self._dead.letters(2, queue="spam")
        lock = "select from rdq.dead where task_id = %s for update"
        self._locker = self._connect(autocommit=False)
        self._locker.execute(lock, [locked])
        return self._one("run_id", """rdq.start_run('purge', '{"queue": "spam"}')""")

    def _lose_one(self) -> None:
        self._db.execute("select rdq.alter_queue('payments', '{\"ambiguous_attempts\": 1}')")
        self._db.execute("select rdq.submit('payments', 'lose', 'x')")
        query = "select count(*) from rdq.dead_letters where error_class = 'AMBIGUOUS'"
        wait_until(lambda: self._db.execute(query).fetchone() == (1,))

    def _one(self, column: str, source: str) -> Any:
        [(value,)] = self._db.execute(f"select {column} from {source} limit 1".encode()).fetchall()
        return value

    def audited(self) -> set[str]:
        """Return what somebody did who called herself ada."""
        query = "select distinct action from rdq.audit_log where actor = 'ada'"
        return {action for (action,) in self._db.execute(query).fetchall()}


class Psql:
    """A session in psql that ends at the first error."""

    def __init__(self, dsn: str) -> None:
        binaries = embedded_binaries()
        assert binaries
        self._process = subprocess.Popen(
            [binaries / "psql", "-Xqb", "-v", "ON_ERROR_STOP=1", "-d", dsn],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def paste(self, statement: str) -> str:
        """Return what psql prints."""
        assert self._process.stdin
        assert self._process.stdout
        end = uuid4().hex
        self._process.stdin.write(f"{statement}\n\\echo {end}\n")
        self._process.stdin.flush()
        lines: list[str] = []
        for line in self._process.stdout:
            if line.strip() == end:
                return "".join(lines)
            lines.append(line)
        raise AssertionError(f"{statement}\n{''.join(lines)}")

    def close(self) -> None:
        """End it."""
        self._process.communicate()


@pytest.fixture
def scene(db: Connection, connect: Connect, database: str) -> Iterator[Scene]:
    found = Scene(db, connect)
    with Runner(database, queues=["payments"], handlers=handlers, poll_interval=0.1):
        yield found


@pytest.mark.parametrize(
    ("page", "actions"),
    [
        (night_page.PAGE, ACTIONS_OF_PAGE),
        (night_page.COMMANDS, ACTIONS_OF_COMMANDS),
    ],
)
def test_each_line_for_the_shell_does_what_it_says(
    page: str,
    actions: set[str],
    scene: Scene,
    database: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(tmp_path)
    if page == night_page.COMMANDS:
        monkeypatch.setenv("RDQ_ACTOR", "ada")
    monkeypatch.setenv("RDQ_DSN", database)
    monkeypatch.setitem(sys.modules, "myapp.handlers", sys.modules[__name__])
    monkeypatch.setenv("VISUAL", "sed -i s/42/43/")
    for line in night_page.shell_lines(page):
        if match := re.fullmatch(r"export (\w+)=(\w+)", line):
            monkeypatch.setenv(*match.groups())
            continue
        command, _, file = scene.set_for(line).partition(" > ")
        output = run_shown(command)
        if file:
            (tmp_path / Path(file.split()[0]).name).write_text(output)
    assert scene.audited() == actions


def run_shown(command: str) -> str:
    """Run a command, and answer yes; return what it prints."""
    program, *words = shlex.split(command, comments=True)
    assert program == "rdq-runner"
    if words[0] in SERVING:
        parse(words)
        return ""
    asks = "yes" in {option.name for option in EVERYTHING[night_page.path(words)].params}
    if asks and "--dry-run" not in words:
        words.append("--yes")
    result = CliRunner().invoke(main, words)
    expected = {Exit.WOULD_CHANGE} if "--dry-run" in words else {Exit.DONE}
    if words == ["doctor"]:
        expected |= {Exit.FOUND}
    assert result.exit_code in expected, f"{command}: {result.output}"
    return result.stdout


def test_each_statement_for_psql_does_what_it_says(scene: Scene, database: str) -> None:
    psql = Psql(database)
    try:
        for statement in STATEMENTS:
            output = psql.paste(scene.set_for(statement))
            assert "(0 rows)" not in output, statement
    finally:
        psql.close()
    assert scene.audited() == ACTIONS


def test_a_halt_reads_as_the_page_shows(database: str, db: Connection) -> None:
    dead = Dead(db)
    dead.letters(100, error_type="KeyError")
    [(run_id,)] = db.execute(
        """select run_id from rdq.start_run('redrive', '{"queue": "payments"}')"""
    )
    fail_again(db)
    dead.tick()
    printed = CliRunner().invoke(main, ["runs", "show", str(run_id), "--dsn", database]).output
    [shown] = blocks(night_page.PAGE, "text")
    assert re.match(".*".join(map(re.escape, shown.split("…"))), printed, re.DOTALL), printed


def plural(text: str) -> str:
    """Return a warning as it reads for several tasks."""
    words = {"was": "were", "is": "are", "has": "have", "its": "their"}
    words |= {"holds": "hold", "gets": "get"}
    return " ".join(words.get(word, word) for word in text.split())


def test_every_warning_of_a_dry_run_gives_its_reason(db: Connection) -> None:
    db.execute("select rdq.create_queue('q', '{\"ambiguous_attempts\": 1}')")
    db.execute("select rdq.submit('q', 'h', 'x', dedupe_key => 'k', give_up_at => now() + '1 day')")
    db.execute("select rdq.submit('q', 'h', 'y')")
    db.execute("select rdq.submit('q', 'late', 'z', give_up_at => now() - interval '1 minute')")
    db.execute("select rdq.tick()")
    db.execute(
        "select rdq.submit('q', 'short', 'z', give_up_at => now() + '9 seconds', error => %s)",
        ['{"class": "PERMANENT"}'],
    )
    db.execute(
        "select rdq.submit('q', 'h', 'x', error => %s) from generate_series(1, 10)",
        ['{"class": "PERMANENT"}'],
    )
    for error_class in ("PERMANENT", "AMBIGUOUS"):
        db.execute(
            """
            select f.*
            from rdq.claim('{q}', 'worker', 1, code_version => 'v1') c
            cross join lateral rdq.fail(c.task_id, c.claim_token, 'E', error_class => %s) f
            """,
            [error_class],
        )
    db.execute("select rdq.submit('q', 'h', 'x', dedupe_key => 'k')")
    db.execute("update rdq.task set give_up_at = now() - interval '1 minute' where handler = 'h'")
    db.execute("update rdq.task set created_at = now() - interval '1 day' where handler = 'h'")
    db.execute("""select rdq.create_queue('strict', '{"lane_order": "strict"}')""")
    db.execute("select rdq.cancel(rdq.submit('strict', 'h', 'x', lane => 'a'))")
    [(skipped,)] = db.execute(
        "select rdq.submit('strict', 'h', 'x', lane => 'b', error => %s)",
        ['{"class": "PERMANENT"}'],
    )
    db.execute("select rdq.skip(%s)", [skipped])
    db.execute("select rdq.pause_queue('q')")
    db.execute("""select rdq.start_run('redrive', '{"queue": "q"}', '{"expired": true}')""")
    [(warnings,)] = db.execute(
        "select warnings from rdq.preview_run('redrive', %s, %s)",
        ['{"since": "-infinity"}', '{"out_of_order": true, "slow_start": false, "expired": true}'],
    )
    explained = [
        "also belong to .*, which has not finished",
        "were cancelled on purpose and are left out",
        "hold up a strict lane",
        "were skipped, or passed by their strict lane",
        "nothing guards this redrive",
        "failed as PERMANENT",
        "are in doubt",
        "which is still the newest that was seen",
        "have a dedupe key that a live task has now",
        "had a deadline that has passed",
        "get a deadline of less than 10 seconds",
        "were submitted after their own deadline",
    ]
    assert len(warnings) == len(explained)
    for pattern in map(plural, explained):
        assert sum(bool(re.search(pattern, plural(warning))) for warning in warnings) == 1, pattern


def test_the_page_has_a_word_on_every_reason_class_and_state(db: Connection) -> None:
    named = {*re.findall(r"`([A-Z]+)`", night_page.TEXT)}
    checks = db.execute(
        """
        select string_agg(pg_get_constraintdef(oid), '')
        from pg_constraint
        where conrelid in ('rdq.dead'::regclass, 'rdq.run'::regclass) and contype = 'c'
        """
    ).fetchone()
    assert checks
    words = {*re.findall(r"'([A-Z]+)'", checks[0])}
    assert words > {"UNROUTABLE", "HALTED"}
    assert words <= named
