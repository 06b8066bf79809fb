"""``apply`` gives each role of the file exactly the access of the file."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from rdq_admin.cli.configuration import changes
from rdq_admin.cli.configuration.config_file import Configuration, ConfigurationError, load
from tests.admin.cli.configuration.conftest import Apply, Contents
from tests.conftest import Connect
from tests.sql.races.roles import Roles


@pytest.fixture
def roles(database: str) -> Iterator[Roles]:
    with ExitStack() as stack:
        yield Roles(database, stack)


def test_a_role_gets_the_capabilities_of_the_file_and_loses_its_others(
    apply: Apply, roles: Roles, contents: Contents
) -> None:
    shop, other = (roles.grant(roles.create(name), "admin", "*") for name in ("shop", "other"))
    text = f'[access.{shop}]\nproducer = ["pay.*"]'
    assert apply(text, "--dry-run", exits=3).stdout.splitlines()[:3] == [
        f"~ role {shop}",
        '    producer: none -> ["pay.*"]',
        '    admin: ["*"] -> none',
    ]
    assert apply(text).stdout.endswith("1 changed\n")
    grants = roles.owner.execute("select * from rdq.grants").fetchall()
    assert grants == [(other, "admin", ["*"]), (shop, "producer", ["pay.*"])]
    before = contents()
    assert apply(text).stdout == "nothing to change\n"
    assert contents() == before


def test_a_mistake_names_its_key_and_changes_nothing(roles: Roles, file: Path) -> None:
    shop = roles.grant(roles.create("shop"), "worker", "*")
    for line, complaint in {
        f'{shop}.wroker = ["*"]': "wroker: there is no such key: did you mean worker?",
        f'{shop}.worker = "*"': "worker: expected a list of queues",
        f"{shop}.worker = []": "queues is empty",
        f'{shop}x.worker = ["*"]': f'access.{shop}x: role "{shop}x" does not exist',
        "nobody = {}": 'access.nobody: role "nobody" does not exist',
    }.items():
        file.write_text(f"[access]\n{line}")
        with pytest.raises(ConfigurationError, match=complaint):
            changes.apply(roles.owner, load(file))
    assert roles.owner.execute("select * from rdq.grants").fetchall() == [(shop, "worker", ["*"])]


def test_an_admin_of_some_queues_is_told_that_it_cannot_revoke(
    roles: Roles, connect: Connect, file: Path
) -> None:
    shop = roles.grant(roles.create("shop"), "worker", "*")
    admin = connect(options=f"-c role={roles.grant(roles.create('admin'), 'admin', 'mails')}")
    with pytest.raises(ConfigurationError, match="not permitted to act as admin in every queue"):
        changes.apply(admin, Configuration(path=file, access={shop: {}}))
