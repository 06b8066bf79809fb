"""`migrate` and the doctor name a role whose grants are of no use without a capability."""

import psycopg
import pytest

from rdq_runner import migrate
from tests.runner.schema.releases import SIXTH
from tests.runner.schema.ways import as_superuser, execute

GRANTS = "grant usage on schema rdq to {0}; grant execute on {1} to {0}"
ALL = "all functions in schema rdq"
FOUND = "select subject, advice from rdq.doctor() where finding like '%lacks the capability%'"


def warnings_of_migrate(dsn):
    lines = []
    migrate(dsn, report=lines.append)
    return [line for line in lines if line.startswith("warning")]


def test_the_advice_of_an_upgrade_lets_a_server_in_again(new_role, bare, release_of):
    release_of(SIXTH).run(bare, "migrate")
    execute(bare, GRANTS.format(login := new_role(), ALL))
    call = f"set role {login}; select rdq.known_tasks('{{}}')"
    execute(as_superuser(bare), call)

    [warning] = warnings_of_migrate(bare)
    assert warnings_of_migrate(bare) == [warning]
    with pytest.raises(psycopg.Error, match="not permitted to act as server"):
        execute(as_superuser(bare), call)
    [(subject, advice)] = execute(bare, FOUND)
    assert subject == f"role {login}"
    assert warning.endswith(advice)

    execute(bare, advice)
    execute(as_superuser(bare), call)
    assert warnings_of_migrate(bare) == execute(bare, FOUND) == []


def test_the_capability_fits_the_grants_and_a_role_that_works_is_left_alone(new_role, installed):
    reporter, watcher, group, member, application, login = (new_role() for _ in range(6))
    assumer = new_role()
    granted = {reporter: "function rdq.complete", watcher: "function rdq.doctor"}
    for role in (reporter, watcher, group, application, login):
        execute(installed, GRANTS.format(role, granted.get(role, ALL)))
    execute(
        as_superuser(installed),
        f"""grant {group} to {member}; grant {application} to {login}; alter role {login} login;
        alter role {assumer} noinherit; grant {reporter} to {assumer};
        select rdq.grant_access('{member}', 'worker');
        select rdq.grant_access('{application}', 'producer');
        select rdq.create_token('{application}')""",
    )
    assert {advice.partition(";")[0] for _, advice in execute(installed, FOUND)} == {
        f"select rdq.grant_access('{role}', '{capability}')"
        for role, capability in {reporter: "worker", watcher: "viewer", login: "server"}.items()
    }


def test_grants_that_nothing_uses_do_not_make_the_doctor_fail(new_role, installed):
    execute(installed, GRANTS.format(role := new_role(), ALL))
    execute(as_superuser(installed), f"alter role {role} login password 'secret'")
    severity = f"select severity from rdq.doctor() where subject = 'role {role}'"
    login = {"user": role, "password": "secret", "options": ""}
    with psycopg.connect(installed, **login, autocommit=True) as session:
        assert execute(installed, severity) == [("info",)]
        session.execute("set application_name = 'rdq-server'")
        assert execute(installed, severity) == [("warning",)]
