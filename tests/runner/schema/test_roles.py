"""Roles are dropped, renamed, made anew or missing, and the database moves to another server.

Each role was given access to a queue of its first name, so a glob tells whose access a role has.
"""

from contextlib import ExitStack
from hashlib import sha256

import psycopg
import pytest

from rdq_runner.schema.migrate import migrate
from tests.runner.schema import moves
from tests.runner.schema.releases import EIGHTH, LATEST
from tests.support.waiting import wait_until
from tools.data_folders import CopiedServer
from tools.postgres import Server, system_binaries

SETTINGS = {"fsync": "off", "wal_level": "logical", "wal_retrieve_retry_interval": "20ms"}
GRANTED = ["stays", "Odd Name", "renamed", "left", "right", "dropped", "anew", "late"]
CHANGES = """
alter role renamed rename to successor; create role renamed;
alter role "left" rename to spare; alter role "right" rename to "left";
alter role spare rename to "right";
drop owned by dropped, anew; drop role dropped, anew; create role anew"""
# No tick sees this one.
LATE_CHANGE = "drop owned by late; drop role late"
RIGHTFUL = {
    "stays": "stays",
    "Odd Name": "Odd Name",
    "successor": "renamed",
    "left": "right",
    "right": "left",
}
# In this order, each has the OID that another had on the old server.
ON_THE_NEW_SERVER = ["anew", "renamed", "stays", "Odd Name", "successor", "right", "left", "other"]


@pytest.fixture
def start():
    """Starts servers. Copies of one data folder have the same system identifier."""
    with ExitStack() as servers:
        yield lambda kind=CopiedServer, **options: servers.enter_context(
            kind(system_binaries(), SETTINGS, **options)
        )


def execute(dsn, statement, *arguments):
    with psycopg.connect(dsn, autocommit=True) as db:
        cursor = db.execute(statement.encode(), arguments or None)
        return cursor.description and cursor.fetchall()


def create_roles(dsn, names):
    execute(dsn, "; ".join(f'create role "{name}"' for name in names))


def grant(dsn, names):
    """Give each role access, and return a token of each."""
    query = """
        select name, rdq.create_token(name), rdq.grant_access(name, 'producer', array[name])
        from unnest(%s::text[]) name"""
    return {name: token for name, token, _ in execute(dsn, query, names)}


def tick(dsn):
    assert execute(dsn, "select problems from rdq.tick()") == [(None,)]


def access(dsn):
    """Return whose access each role has. The check of each call and the view must agree."""
    checked = execute(
        dsn, "select rolname, rdq._granted(rolname, 'producer') from pg_roles where not rolsuper"
    )
    assert sorted(checked) == sorted(execute(dsn, "select role, queues[1] from rdq.grants"))
    return dict(checked)


def valid(dsn, tokens):
    """Return the role as which each valid token acts."""
    roles = {}
    for name, token in tokens.items():
        _, token_id, secret = token.split("_")
        query = "select role from rdq.authenticate(%s, %s)"
        try:
            [(roles[name],)] = execute(dsn, query, token_id, sha256(secret.encode()).digest())
        except psycopg.errors.InvalidAuthorizationSpecification:
            continue
    return roles


def unbound(dsn):
    query = "select subject, severity from rdq.doctor() where finding like '%does not apply%'"
    return dict(execute(dsn, query))


def may_submit(dsn, role):
    with psycopg.connect(dsn) as db:
        db.execute("select rdq.create_queue(%s)", [role])
        db.execute("select set_config('role', %s, true)", [role])
        try:
            return bool(db.execute("select rdq.submit(%s, 'h', 'x')", [role]).fetchone())
        except psycopg.Error:
            return False
        finally:
            db.rollback()


def change_roles(dsn):
    execute(dsn, CHANGES)
    tick(dsn)
    execute(dsn, LATE_CHANGE)


def assert_each_has_its_own(dsn, tokens):
    """It holds at once, after the manual's step, and when the missing roles appear."""
    for step in (
        lambda: None,
        lambda: migrate(dsn, reload=True),
        lambda: create_roles(dsn, ["late", "dropped"]),
        lambda: tick(dsn),
    ):
        step()
        assert access(dsn) == RIGHTFUL
        assert valid(dsn, tokens) == {"stays": "stays", "Odd Name": "Odd Name"}
    assert may_submit(dsn, "stays")
    execute(dsn, "alter role stays rename to stayed; create role stays")
    assert access(dsn)["stayed"] == "stays"
    assert "stays" not in access(dsn)


@pytest.fixture
def old(start):
    server = start(prepare=migrate)
    create_roles(server.dsn(), GRANTED)
    server.tokens = grant(server.dsn(), GRANTED)
    return server


@pytest.mark.parametrize(
    ("kind", "options"),
    [(Server, []), (CopiedServer, ["--no-owner", "--no-acl"])],
    ids=["with privileges", "without"],
)
def test_after_a_restore_each_role_has_its_own_access(old, start, kind, options):
    change_roles(old.dsn())
    new = start(kind)
    create_roles(new.dsn(), ON_THE_NEW_SERVER)
    moves.restore(old, old.dsn(), new.dsn(), *options)
    assert_each_has_its_own(new.dsn(), old.tokens)


@pytest.mark.parametrize("is_dumped", [True, False], ids=["dump", "logical replication"])
def test_a_server_from_the_same_image_goes_by_the_names(start, is_dumped):
    old, new = start(), start()
    create_roles(old.dsn(), ["alice", "bob"])
    create_roles(new.dsn(), ["bob", "alice"])
    migrate(old.dsn())
    tokens = grant(old.dsn(), ["alice"])
    if is_dumped:
        moves.restore(old, old.dsn(), new.dsn())
    else:
        moves.subscribe(old, new)
    assert access(new.dsn()) == valid(new.dsn(), tokens) == {"alice": "alice"}


def test_after_logical_replication_each_role_has_its_own_access(old, start):
    execute(old.dsn(), "create role revoked")
    grant(old.dsn(), ["revoked"])
    new = start(Server)
    create_roles(new.dsn(), [*ON_THE_NEW_SERVER, "revoked"])
    moves.subscribe(old, new)
    # A deploy there must leave the rows as the publisher knows them.
    migrate(new.dsn(), reload=True)
    execute(new.dsn(), "alter subscription move disable")
    tick(new.dsn())
    execute(new.dsn(), "alter subscription move enable")
    change_roles(old.dsn())
    execute(old.dsn(), "select rdq.create_queue('last')")
    wait_until(lambda: execute(new.dsn(), "select queue from rdq.queues"))
    assert "revoked" in access(new.dsn())
    execute(old.dsn(), "select rdq.revoke_access('revoked', 'producer')")
    wait_until(lambda: "revoked" not in access(new.dsn()))
    execute(new.dsn(), "drop subscription move")
    assert_each_has_its_own(new.dsn(), old.tokens)


def test_after_pg_upgrade_each_role_has_its_own_access(old, start):
    change_roles(old.dsn())
    new = start(Server)
    moves.upgrade(old, new)
    assert_each_has_its_own(new.dsn(), old.tokens)


def test_on_the_same_server_the_oid_decides_without_a_tick(old):
    execute(old.dsn(), "vacuum (full, freeze) rdq.access, rdq.token")
    execute(old.dsn(), f"{CHANGES}; {LATE_CHANGE}")
    old.restart()
    assert access(old.dsn()) == RIGHTFUL
    assert_each_has_its_own(old.dsn(), old.tokens)


@pytest.mark.parametrize("options", [[], ["--no-acl"]], ids=["with privileges", "without"])
def test_a_restore_to_the_same_server_finds_roles_that_were_made_again(old, options):
    dump = moves.run(old, "pg_dump", "--format=custom", old.dsn())
    names = ", ".join(f'"{name}"' for name in GRANTED)
    execute(old.dsn(), f"drop owned by {names}; drop role {names}")
    create_roles(old.dsn(), GRANTED)
    execute(old.dsn(), "create database copy")
    execute(dsn := old.dsn("copy"), "alter default privileges revoke all on routines from public")
    moves.run(old, "pg_restore", "--single-transaction", *options, "--dbname", dsn, given=dump)
    migrate(dsn, reload=True)
    assert access(dsn) == valid(dsn, old.tokens) == {name: name for name in GRANTED}


def test_access_whose_role_is_missing_waits_for_the_statement_that_the_doctor_prints(old, start):
    new = start()
    moves.restore(old, old.dsn(), dsn := new.dsn(), "--no-owner", "--no-acl")
    assert unbound(dsn) == {f"role {name}": "info" for name in GRANTED}
    tick(dsn)
    create_roles(dsn, ["stays", "Odd Name"])
    migrate(dsn, reload=True)
    assert access(dsn) == valid(dsn, old.tokens) == {}
    assert not may_submit(dsn, "stays")

    for (advice,) in execute(dsn, "select advice from rdq.doctor() where severity = 'warning'"):
        execute(dsn, advice)
    assert access(dsn) == {"stays": "stays", "Odd Name": "Odd Name"}
    assert may_submit(dsn, "stays")
    assert valid(dsn, old.tokens) == {}
    execute(
        dsn, "select rdq.revoke_access(name, 'producer') from unnest(%s::text[]) name", GRANTED[2:]
    )
    assert unbound(dsn) == {}


def test_a_role_that_was_made_anew_just_before_the_dump_gets_nothing(old, start):
    execute(old.dsn(), "drop owned by anew; drop role anew; create role anew")
    new = start()
    create_roles(new.dsn(), GRANTED)
    moves.restore(old, old.dsn(), new.dsn())
    migrate(new.dsn(), reload=True)
    others = {name: name for name in GRANTED if name != "anew"}
    assert access(new.dsn()) == valid(new.dsn(), old.tokens) == others
    assert unbound(new.dsn()) == {"role anew": "warning"}


@pytest.mark.parametrize("is_dumped", [True, False], ids=["dump", "pg_upgrade"])
def test_a_role_that_may_only_call_a_wrapper_keeps_its_access_in_a_move(old, start, is_dumped):
    execute(
        old.dsn(),
        """revoke all on all routines in schema rdq from stays, anew;
        revoke all on schema rdq from stays""",
    )
    tick(old.dsn())
    # This one gets its functions back by hand, so their absence counts against it again.
    execute(old.dsn(), "grant execute on all routines in schema rdq to anew")
    tick(old.dsn())
    execute(old.dsn(), "drop owned by anew; drop role anew; create role anew")
    new = start(Server)
    if is_dumped:
        create_roles(new.dsn(), GRANTED)
        moves.restore(old, old.dsn(), new.dsn())
    else:
        moves.upgrade(old, new)
    tick(new.dsn())
    others = {name: name for name in GRANTED if name != "anew"}
    assert access(new.dsn()) == valid(new.dsn(), old.tokens) == others


def test_a_viewer_that_takes_the_name_of_a_dropped_admin_is_no_admin_after_a_restore(start):
    old, new = start(prepare=migrate), start()
    create_roles(old.dsn(), ["boss", "guest"])
    create_roles(new.dsn(), ["boss"])
    execute(
        old.dsn(),
        """select rdq.grant_access('boss', 'admin'), rdq.grant_access('guest', 'viewer');
        drop owned by boss; drop role boss; alter role guest rename to boss""",
    )
    moves.restore(old, old.dsn(), new.dsn())
    tick(new.dsn())
    assert execute(new.dsn(), "select from rdq.grants where capability = 'admin'") == []


def test_a_server_that_hides_its_identifier_follows_a_rename(start):
    server = start()
    execute(
        server.dsn(),
        "create role deployer login; grant create on database postgres to deployer;"
        " revoke execute on function pg_control_system() from public; create role app",
    )
    migrate(dsn := server.dsn(user="deployer"))
    grant(dsn, ["app"])
    execute(server.dsn(), "alter role app rename to shop; create role app")
    tick(dsn)
    server.restart()
    assert access(dsn) == {"shop": "app"}


def test_a_server_that_hides_subscriptions_and_builds_is_upgraded_and_works(start, release_of):
    server = start()
    execute(
        server.dsn(),
        "create role deployer login; grant create on database postgres to deployer;"
        " create role app; revoke select"
        " on pg_subscription, pg_subscription_rel, pg_stat_progress_create_index from public",
    )
    release_of(LATEST).install(dsn := server.dsn(user="deployer"))
    grant(dsn, ["app"])
    migrate(dsn)
    tick(dsn)
    assert access(dsn) == {"app": "app"}
    execute(dsn, "select rdq.create_queue('q'); select rdq.submit('q', 'h', 'x'::text)")
    assert execute(dsn, "select handler from rdq.claim('{q}', 'tester')") == [("h",)]
    assert execute(dsn, "select from rdq.doctor() where severity = 'error'") == []


def test_a_dropped_admin_in_a_dump_of_0_7_0_is_not_inherited(start, release_of):
    old, new = start(), start()
    create_roles(old.dsn(), ["gone", "app"])
    create_roles(new.dsn(), ["app"])
    release_of(EIGHTH).install(old.dsn())
    grant(old.dsn(), ["app"])
    execute(
        old.dsn(), "select rdq.grant_access('gone', 'admin'); drop owned by gone; drop role gone"
    )
    moves.restore(old, old.dsn(), new.dsn())
    migrate(new.dsn())
    assert execute(new.dsn(), "table rdq.grants") == [("app", "producer", ["app"])]


def test_a_role_that_may_only_call_a_wrapper_keeps_its_access_in_an_upgrade(start, release_of):
    dsn = start().dsn()
    create_roles(dsn, ["Odd Name", "former"])
    release_of(EIGHTH).install(dsn)
    grant(dsn, ["Odd Name", "former"])
    # "former" has a row that the audit does not explain, as if it had the OID of a dropped role.
    execute(
        dsn,
        """select rdq.revoke_access('former', 'producer');
        insert into rdq.access values ('former', 'producer', '{former}');
        revoke all on all routines in schema rdq from "Odd Name";
        revoke all on schema rdq from "Odd Name";""",
    )
    lines = []
    migrate(dsn, report=lines.append)
    assert access(dsn) == {"Odd Name": "Odd Name"}

    [warning] = [line for line in lines if "no longer applies" in line]
    execute(dsn, warning.partition("its own: ")[2])
    assert access(dsn) == {"Odd Name": "Odd Name", "former": "former"}


def test_what_0_7_0_stored_works_and_moves(start, release_of):
    old, new = start(), start()
    create_roles(old.dsn(), GRANTED)
    release_of(EIGHTH).install(old.dsn())
    tokens = grant(old.dsn(), GRANTED)
    execute(old.dsn(), f"{CHANGES}; {LATE_CHANGE}")

    # Its dump has the numbers of three dropped roles, which are those of others here.
    create_roles(new.dsn(), [*ON_THE_NEW_SERVER[2:7], "anew", "renamed", "other"])
    moves.restore(old, old.dsn(), new.dsn())
    migrate(new.dsn())
    assert_each_has_its_own(new.dsn(), tokens)

    migrate(old.dsn())
    bare = start()
    moves.restore(old, old.dsn(), bare.dsn(), "--no-owner", "--no-acl")
    assert_each_has_its_own(old.dsn(), tokens)
