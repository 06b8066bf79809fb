"""The pages about the server are typed into a shell, and what they say of its security is tried."""

import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from rdq_server.api.contract import OPERATIONS
from tests.support.commands import ROOT
from tests.support.documents import blocks, paste
from tests.support.servers import Api, Site
from tools.postgres import embedded_binaries

GUIDE = "docs/guides/http.md"
SECURITY = "docs/operate/security.md"
STORY = blocks(GUIDE, "sh")
PYTHON, TYPESCRIPT = blocks("examples/http/README.md", "sh")


def typed(script: str, folder: Path, **variables: str) -> str:
    """Type lines that must succeed, and return what they print."""
    for program in ("curl", "jq", "npm"):
        if f"{program} " in script and not shutil.which(program):
            pytest.skip(f"{program} is not installed")
    path = f"{Path(sys.executable).parent}:{embedded_binaries()}:{os.environ['PATH']}"
    done = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", script],
        cwd=folder,
        env=os.environ | {"PATH": path, "RDQ_DSN": ""} | variables,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_the_guide_leads_from_an_empty_database_to_a_repaired_task(
    new_database: Callable[[], str], site: Site, tmp_path: Path
) -> None:
    unique = f"http_{uuid4().hex}_"
    script = "".join(STORY).replace("http_", unique)
    site.roles += re.findall(r"create role (\w+)", script)
    with socket.create_server(("127.0.0.1", 0)) as free:
        script = script.replace(":8080", f":{free.getsockname()[1]}")
    variables = {
        f"PG{name.replace('dbname', 'database').upper()}": str(value)
        for name, value in conninfo_to_dict(new_database()).items()
        if name != "options"  # they would switch to a role that cannot create roles
    }
    # The environment of the tests has the package already.
    printed = typed(f"pip() {{ :; }}; trap 'kill $!' EXIT\n{script}", tmp_path, **variables)
    seen, shown = (
        re.sub(r"\s|[0-9a-f-]{36}", "", text.replace(unique, "http_"))
        for text in (printed[printed.index('{"status"') :], "".join(blocks(GUIDE, "json")))
    )
    assert seen == shown


@pytest.mark.parametrize("script", [PYTHON, TYPESCRIPT], ids=["python", "typescript"])
def test_a_client_submits_claims_fails_lists_and_redrives(
    script: str, api: Api, site: Site, tmp_path: Path
) -> None:
    built = shutil.ignore_patterns("node_modules", "dist")
    shutil.copytree(ROOT / "examples/http", tmp_path / "examples/http", ignore=built)
    site.db.execute("select rdq.create_queue('trial') where not exists (table rdq.queues)")
    token = site.token(site.role("producer", "worker", "operator", queues=["trial"]))
    printed = typed(script, tmp_path, RDQ_URL=api.url, RDQ_TOKEN=token)
    assert printed.endswith(
        "submitted: new\nclaimed: charge\nfailed: DEAD\nlisted: CardExpired\nredriven: PENDING\n"
    )


def test_the_page_names_all_that_needs_no_token() -> None:
    page = (ROOT / "docs/reference/security.md").read_text(encoding="utf-8")
    named = re.findall(r"^\| `(/.*?)`", page, re.MULTILINE)
    assert {*named} == {operation.path for operation in OPERATIONS if operation.public}


def test_a_token_is_rotated(api: Api, site: Site, tmp_path: Path) -> None:
    old = site.token(role := site.role("producer"))
    script = blocks(SECURITY, "sh")[0].replace("checkout", role)
    printed = typed(script.replace("0123456789abcdef", old), tmp_path, RDQ_DSN=site.dsn)
    [pattern] = re.findall(r"pattern `(.*?)`", (ROOT / SECURITY).read_text(encoding="utf-8"))
    [new] = re.findall(pattern, printed)
    assert [api.client(token=each).get("/v1/me").status_code for each in (old, new)] == [401, 200]


def test_an_intruder_can_do_what_the_page_says_until_the_login_is_locked(
    database: str, site: Site, tmp_path: Path
) -> None:
    victim = Site(database, tmp_path)
    role, queue = victim.role("operator"), victim.queue()
    site.roles += victim.roles
    with victim.db, psycopg.connect(victim.login_dsn, autocommit=True) as intruder:
        intruder.execute(f"set role {role}; set rdq.actor = 'forged'")
        intruder.execute(f"select rdq.pause_queue('{queue}'); alter role {role} password 'mine'")
        for refused in (
            f"set role {site.login}",
            "table rdq.token",
            f"select rdq.create_token('{role}')",
            "delete from rdq.audit",
        ):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                intruder.execute(refused)
        [recovery] = blocks(SECURITY, "postgresql")
        assert "forged" in paste(database, recovery.replace("http_server", victim.login))
        with pytest.raises(psycopg.OperationalError):
            intruder.execute("select pg_sleep(30)")
    with pytest.raises(psycopg.OperationalError):
        psycopg.connect(victim.login_dsn)
