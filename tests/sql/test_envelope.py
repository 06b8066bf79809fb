"""The SQL, the JSON Schema and the SDKs' fixtures describe the same envelope."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import psycopg
import pytest
from jsonschema import Draft202012Validator
from psycopg.types.json import Jsonb

from tests.conftest import Connection
from tests.sql.races.roles import Roles
from tests.support.commands import ROOT

SCHEMA = json.loads((ROOT / "docs/reference/envelope.schema.json").read_bytes())
FIXTURES = {
    path.stem: json.loads(path.read_bytes()) for path in (ROOT / "sdks/fixtures").glob("*.json")
}
OPTIONAL = {("withdrawn",), ("edited",), ("origin",), ("saved",)}
Path = tuple[str | int, ...]


@pytest.fixture(autouse=True)
def _queue(db: Connection) -> None:
    db.execute("""select rdq.create_queue('payments', '{"lane_order": "strict"}')""")
    db.execute("set timezone = 'Asia/Tokyo'")


def store(db: Connection, envelope: Any) -> None:
    db.execute("select rdq.import_tasks(%s, allow_pending => true)", [Jsonb([envelope])])


def read(db: Connection, name: str, brief: bool = False) -> Any:
    [(envelope,)] = db.execute("select rdq.envelope(%s, %s)", [FIXTURES[name]["id"], brief])
    return envelope


def described(schema: Any, path: Path = ()) -> Iterator[tuple[Path, Any]]:
    """Yield each key of the schema. An array stands for its first element."""
    for key, inner in schema.get("properties", {}).items():
        yield (*path, key), inner
        yield from described(inner, (*path, key))
        yield from described(inner.get("items", {}), (*path, key, 0))


def keys(value: Any, schema: Any, path: Path = ()) -> Iterator[Path]:
    if isinstance(value, list):
        for item in value:
            yield from keys(item, schema.get("items", {}), (*path, 0))
    elif isinstance(value, dict) and "properties" in schema:
        for key, item in value.items():
            yield (*path, key)
            yield from keys(item, schema["properties"].get(key, {}), (*path, key))


def test_the_fixtures_are_valid_and_have_exactly_the_keys_of_the_schema() -> None:
    Draft202012Validator.check_schema(SCHEMA)
    for fixture in FIXTURES.values():
        Draft202012Validator(SCHEMA).validate(fixture)
    found = {key for name in FIXTURES.keys() - {"future"} for key in keys(FIXTURES[name], SCHEMA)}
    # Only an import reads these keys, so the SDKs, which share the fixtures, have no such fields.
    for_imports = {("withdrawn",), ("checkpoint",), ("result",), ("saved",)}
    assert found | for_imports == dict(described(SCHEMA)).keys()


def test_the_database_returns_every_fixture(db: Connection, database: str) -> None:
    found = {}
    for name in FIXTURES.keys() - {"brief", "future", "in-flight", "redacted"}:
        store(db, FIXTURES[name])
        found[name] = read(db, name)
    found["brief"] = read(db, "brief", brief=True)
    db.execute("select rdq.retry_now(%s)", [FIXTURES["pending"]["id"]])
    db.execute("select rdq.claim('{payments}', 'worker')")
    found["in-flight"] = read(db, "in-flight")
    db.execute("""select rdq.alter_queue('payments', '{"redact": ["$.order"]}')""")
    with ExitStack() as stack:
        roles = Roles(database, stack)
        inspector = roles.grant(roles.create("inspector"), "inspector", "*")
        with db.transaction():
            db.execute("select set_config('role', %s, true)", [inspector])
            found["redacted"] = read(db, "redacted")
    assert found == {name: FIXTURES[name] for name in FIXTURES.keys() - {"future"}}


def test_saved_values_come_back_as_the_schema_describes_them(db: Connection) -> None:
    about = {"saved_at": FIXTURES["dead"]["dead"]["dead_at"], "attempt_no": 1, "problem": None}
    saved = {"checkpoint": about, "result": about | {"problem": "it is no JSON"}}
    envelope = FIXTURES["dead"] | {"checkpoint": {"after": None}, "saved": saved}
    Draft202012Validator(SCHEMA).validate(envelope)
    store(db, envelope)
    assert read(db, "dead") == envelope


def test_neither_unknown_keys_nor_new_columns_change_an_envelope(db: Connection) -> None:
    store(db, FIXTURES["future"])
    for table in ("task", "attempt", "dead"):
        db.execute(f"alter table rdq.{table} add column added_later integer".encode())
        db.execute(f"update rdq.{table} set added_later = 1".encode())
    assert read(db, "future") == FIXTURES["dead"]


def test_an_import_names_each_key_whose_type_the_schema_forbids(db: Connection) -> None:
    unread = {"attempt_count", "redacted", "withheld"}
    for path, schema in described(SCHEMA):
        if "type" not in schema or path[0] in unread:
            continue
        for wrong in [1.5] if "null" in schema["type"] or path in OPTIONAL else [1.5, None]:
            envelope = inner = json.loads(json.dumps(FIXTURES["broker"] | FIXTURES["edited"]))
            for step in path[:-1]:
                inner = inner[step]
            inner[path[-1]] = wrong
            with pytest.raises(psycopg.Error, match=rf"^envelopes\[0\]: \S*{path[-1]} is") as error:
                store(db, envelope)
            assert error.value.sqlstate == "RD002", path
