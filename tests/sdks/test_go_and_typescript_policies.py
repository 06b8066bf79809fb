"""The policies that handlers have in their code, in Go and TypeScript.

Each language has a program ``policies``, with the same handlers for the queue ``q``. A payload says
how its call fails. The first argument says what the program does:

- ``drain`` works until it is idle, and ``serve`` for ever
- ``bare`` drains without any policy, and ``wrong`` serves with a wrong one
- ``guard HANDLER PAYLOAD`` guards one call
"""

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final
from uuid import uuid4

import pytest

from tests.conftest import Connection
from tests.sdks.support import Environment, GoSdk, TypeScriptSdk, pg_variables
from tests.support.builds import once
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(1800)

HERE: Final = Path(__file__).parent
DECLARE: Final = "function rdq.declare_policies"


@dataclass(frozen=True)
class Program:
    command: Sequence[str]
    variables: Environment
    db: Connection

    def run(self, *words: str, succeeds: bool = True) -> str:
        """Run it to its end, and return its log."""
        env = {**os.environ, **self.variables}
        command = [*self.command, *words]
        ended = subprocess.run(command, env=env, capture_output=True, text=True, timeout=300)
        assert (ended.returncode == 0) == succeeds, ended.stderr
        return ended.stderr

    @contextmanager
    def serving(self) -> Iterator[None]:
        """Run its worker, and then kill it."""
        env = {**os.environ, **self.variables}
        with subprocess.Popen([*self.command, "serve"], env=env) as worker:
            try:
                yield
            finally:
                worker.kill()

    def submit(self, payload: str, *handlers: str) -> None:
        for handler in handlers:
            self.db.execute("select rdq.submit('q', %s, %s::text)", [handler, payload])

    def by_handler(self, query: str) -> dict[str, object]:
        return {row[0]: row[1] for row in self.db.execute(query.encode())}

    def deaths(self) -> dict[str, object]:
        """Return the number of attempts of each dead letter."""
        return self.by_handler("""
            select d.handler, count(*) from rdq.dead d join rdq.attempt a using (task_id) group by 1
        """)

    def waits(self) -> dict[str, object]:
        """Return the seconds that each waiting task was given after its last attempt."""
        return self.by_handler("""
            select t.handler, round(extract(epoch from t.next_attempt_at - max(a.finished_at)))::int
            from rdq.tasks t join rdq.attempt a using (task_id)
            where t.status = 'PENDING' group by t.handler, t.next_attempt_at
        """)

    def retry_now(self) -> None:
        self.db.execute("select rdq.retry_now(task_id) from rdq.tasks where status = 'PENDING'")


@pytest.fixture(scope="module", params=["go", "typescript"])
def command(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    if request.param == "typescript":
        source = (HERE / "typescript/policies.mjs").read_text()
        return once(tmp_path_factory, TypeScriptSdk).program(source)
    built = GoSdk(tmp_path_factory.mktemp("go")).program((HERE / "go/policies.go").read_text())
    return ["env", "GORACE=atexit_sleep_ms=0", *built]


@pytest.fixture
def program(command: list[str], db: Connection, database: str) -> Iterator[Program]:
    db.execute("select rdq.create_queue('q')")
    with pg_variables(database) as variables:
        yield Program(command, variables, db)


@pytest.fixture
def role(db: Connection) -> Iterator[str]:
    name = f"worker_{uuid4().hex}"
    db.execute(f"create role {name}".encode())
    db.execute("select rdq.grant_access(%s, 'worker')", [name])
    yield name
    db.execute(f"drop owned by {name}; drop role {name}".encode())


def test_each_handler_of_a_queue_has_its_own_limits_and_waits(program: Program) -> None:
    program.submit("fail", "patient", "careful", "single", "tripling", "capped", "laddered")
    waits = []
    for _ in range(3):
        program.run("drain")
        waits.append(program.waits())
        program.retry_now()

    assert program.deaths() == {"patient": 20, "careful": 1, "single": 1}
    assert waits == [
        {"tripling": 300, "capped": 60, "laddered": 100},
        {"tripling": 900, "capped": 90, "laddered": 300},
        {"tripling": 2700, "capped": 90, "laddered": 7200},
    ]


@pytest.mark.usefixtures("past_restart_grace")
def test_a_policy_holds_after_its_worker_is_killed(program: Program, db: Connection) -> None:
    program.submit("hang", "fragile", "plain")
    with program.serving():
        wait_until(lambda: db.execute("select from rdq.lease").rowcount == 2)
    db.execute("update rdq.lease set expires_at = now() - interval '1 second'")

    def is_reclaimed() -> bool:
        db.execute("select rdq.reclaim()")
        return db.execute("select from rdq.lease").rowcount == 0

    wait_until(is_reclaimed)
    assert program.by_handler("select handler, reason from rdq.dead") == {"fragile": "VANISHED"}


def test_a_policy_holds_for_a_guard_even_before_a_worker_has_started(program: Program) -> None:
    program.run("guard", "careful", "fail")
    program.retry_now()
    program.run("drain")
    program.run("guard", "laddered", "busy")

    assert program.deaths() == {"careful": 1}
    assert program.waits() == {"laddered": 100}
    busy = """
        select t.handler, a.detail -> 'rdq_busy'
        from rdq.attempt a join rdq.task t on t.id = a.task_id
    """
    assert program.by_handler(busy) == {"careful": None, "laddered": True}


def test_recovery_repeats_no_call_that_a_policy_forbids(program: Program, db: Connection) -> None:
    db.execute("""select rdq.alter_queue('q', '{"recover": {"every": 1, "within": "1 hour"}}')""")
    program.submit("outage", "careful", "single", "patient")
    calls = """
        select t.handler, count(*) from rdq.attempt a join rdq.task t on t.id = a.task_id
        where t.handler <> 'patient' or a.extra is not null group by 1
    """
    with program.serving():
        wait_until(lambda: program.by_handler(calls).get("patient") not in (None, 1), 300)

    assert program.by_handler(calls).items() >= {("careful", 1), ("single", 1)}
    assert program.deaths().keys() >= {"careful", "single"}


def test_an_operators_value_outlasts_a_restart(program: Program, db: Connection) -> None:
    program.run("drain")
    db.execute("""select rdq.alter_queue('q', '{"handlers": {"patient": {"max_attempts": 3}}}')""")
    program.submit("fail", "patient")
    program.run("drain")

    assert program.deaths() == {"patient": 3}


def test_a_rollback_keeps_only_bans_on_repeats_and_says_how_to_drop_them(
    program: Program,
) -> None:
    assert "rdq.drop_policy" not in program.run("drain")
    program.submit("fail", "single", "careful")
    log = program.run("bare")

    assert log.count("a ban on repeats") == 2
    assert log.count("rdq.drop_policy('q', 'careful')") == 1
    assert program.deaths() == {"careful": 1}
    assert program.by_handler("select key, value from jsonb_each(rdq.declared_policies('q'))") == {
        "careful": {"ambiguous_attempts": 1},
        "fragile": {"vanish_limit": 1},
    }


def test_a_notice_of_the_declaration_is_logged(program: Program, db: Connection) -> None:
    db.execute("""
        create function remark() returns trigger language plpgsql
          as $$ begin raise notice 'mind the cap' using hint = 'Raise it.'; return null; end $$;
        create trigger remark after insert on rdq.queue_setting execute function remark()
    """)
    log = program.run("drain")

    assert "mind the cap" in log
    assert "Raise it." in log


def test_a_wrong_value_is_refused_at_the_start_by_name(program: Program, db: Connection) -> None:
    program.submit("fail", "plain")
    log = program.run("wrong", succeeds=False)

    assert "capped" in log
    assert "jitter" in log
    assert db.execute("select from rdq.attempt union all select from rdq.lease").rowcount == 0
    assert db.execute("select from rdq.handler_policies('q')").rowcount == 0


def test_a_worker_that_may_not_declare_does_not_start_and_says_what_to_do(
    program: Program, db: Connection, role: str
) -> None:
    db.execute(f"revoke execute on {DECLARE} from {role}".encode())
    program = replace(program, variables={**program.variables, "PGOPTIONS": f"-c role={role}"})
    program.submit("fail", "plain")

    for mode in ("serve", "bare"):
        assert "rdq.grant_access" in program.run(mode, succeeds=False)
    assert program.waits() == {}
