"""An erasure takes each task with a term as a whole value, and none with it inside another.

The model is the generator: it knows whose value it has put into each task.
"""

import json
from random import Random
from typing import Any
from urllib.parse import quote, urlencode
from uuid import UUID

import pytest
from psycopg.types.json import Jsonb

from tests.conftest import Connection

INSIDE: dict[str, list[object]] = {
    "4711": [
        *("9b1deb4d-3b7d-4711-9bdd-2b0d7b3dcb6d", "abcdefab-4711-abcd-abcd-abcdefabcdef"),
        *(52.4711, 4711.95, -4711, "4711,95", "52,4711", "4711,95 EUR", ".4711"),
        *("12:00:01.4711", "12:00:01,4711", "4711:30", "4711-03-01", "01/03/4711"),
        *("+1 202 555 4711", "202-555-4711", "(030) 4711", "+49 (4711) 12", "4711 0815"),
        *("10.0.0.1:4711", "fe80::4711", "1.2.4711", "4711.0.1", "INV_4711"),
        *("[2026-01-01 12:00:01,4711] ERROR", "030 / 4711", "030 - 4711", "Dec 30, 4711"),
    ],
    "Ann Lee": [
        *("Mary-Ann Lee", "Mary Ann Lee", "Ann Lee-Smith", "Ann Lee Smith", "Zoë Ann Lee"),
        *("Élise Ann Lee", "Ann Lee Öberg", "Ann Lee van der Berg", "J. Ann Lee", "D'Ann Lee"),
        *("Le'Ann Lee", "Ann Lee ter Horst", "Ann Lee al-Amin", "ANN LEE"),
    ],
    "j.doe": ["j.doe@other.example"],
    "bo ek": ["jan bo ek", "bo ek lund"],
    "Kim.Lee@shop.example": ["jo.kim.lee@shop.example", "KIM.LEE@shop.example.org"],
    "jörg.Иван@büro.example": ["a+JÖRG.иван@büro.example"],
}
# Amid the words of an error or an earlier payload, a name is masked even if it may go on.
NAMES = INSIDE["Ann Lee"] + INSIDE["bo ek"]
SUBMIT = """
select rdq.submit(
  'q', 'h', %(payload)s::text, %(headers)s, dedupe_key => %(key)s, lane => %(lane)s,
  error => %(error)s
)"""


def submit(db: Connection, random: Random, value: object) -> str:
    """Submit a dead letter that has the value in one place, and quotes it in its error."""
    noise = {"event": str(UUID(int=random.getrandbits(128))), "total": random.random() * 100}
    nested = random.choice(
        [value, [12, value, 13], [value, 95], [1.5, value], [7, value, "x"], {"line1": value}]
    )
    fields = random.sample([*noise.items(), ("customer", nested)], 3)
    layouts: list[dict[str, Any]] = [{}, {"separators": (",", ":")}, {"indent": 2}]
    text = json.dumps(dict(fields), ensure_ascii=random.random() < 0.5, **random.choice(layouts))
    places: list[dict[str, object]] = [
        {"payload": text},
        {"payload": json.dumps({"Message": text})},
        {"payload": urlencode({"payload": json.dumps(dict(fields), ensure_ascii=False)})},
        {"payload": urlencode({"n": 1, "customer": value, **noise})},
        {"payload": f"https://shop.example/customers/{quote(str(value))}/orders"},
        {"payload": f"<order><to>{value}</to></order>"},
        {"payload": f"17;{value};95\n"},
        {"headers": Jsonb({"x-customer": str(value)})},
        {"key": f"welcome:{value}:mail{random.getrandbits(32)}"},
        {"lane": str(value)},
    ]
    error = Jsonb({"class": "PERMANENT", "message": f"no {value} here"})
    plain = {"payload": "{}", "headers": None, "key": None, "lane": None, "error": error}
    [(task,)] = db.execute(SUBMIT, plain | random.choice(places))
    if random.random() < 0.1 and value not in NAMES:
        db.execute("select rdq.redrive(%s, payload => '[]'::bytea)", [task])
    return str(task)


def carrying(db: Connection, term: str) -> set[str]:
    found, page = set(), None
    while True:
        search = "select hits, page from rdq.search(%s, null, 'ALL', 1000, %s)"
        [(hits, page)] = db.execute(search, [term, page])
        found |= {hit["id"] for hit in hits if hit.get("carries")}
        if page is None:
            return found


@pytest.mark.parametrize("seed", range(3))
def test_it_takes_whole_values_and_keeps_and_lists_all_others(db: Connection, seed: int) -> None:
    random = Random(seed)

    def typed(term: str) -> object:
        if "@" in term:
            return "".join(random.choice([sign.lower(), sign.upper()]) for sign in term)
        return random.choice([term, int(term)]) if term.isdecimal() else term

    db.execute("select rdq.create_queue('q')")
    own = {submit(db, random, typed(term)): term for term in [*INSIDE] * 20}
    others = {submit(db, random, value): value for values in INSIDE.values() for value in values}
    found = set().union(*(carrying(db, term) for term in INSIDE))
    assert [(own | others)[task] for task in found ^ own.keys()] == []

    [(kept,)] = db.execute("select kept from rdq.erase_many(%s::uuid[], %s)", [[*found], [*INSIDE]])
    assert {each["id"] for each in kept if each["kind"] == "doubtful"} == others.keys()
    messages = dict(db.execute("select task_id::text, message from rdq.attempt").fetchall())
    assert messages.keys() == others.keys()
    assert [v for t, v in others.items() if v not in NAMES and messages[t] != f"no {v} here"] == []
