"""Whatever the collation of a database says of letters and their order, rdq does the same."""

from collections.abc import Callable, Iterator
from typing import Any
from uuid import uuid4

import psycopg
import pytest
from psycopg import sql
from psycopg.conninfo import make_conninfo

from rdq_runner.schema.migrate import migrate
from tools.template import OWNER, acting_as_owner, drop

# By the provider that the server must have; libc is always there.
LOCALES = {
    "libc": ["locale 'C'", "locale 'C.UTF-8'"],
    "icu": [
        "locale 'C' locale_provider icu icu_locale 'tr-TR'",
        "locale 'C.UTF-8' locale_provider icu icu_locale 'de-DE-u-co-phonebk'",
    ],
    "builtin": ["locale 'C' locale_provider builtin builtin_locale 'PG_UNICODE_FAST'"],
}
PROVIDERS = {
    "libc": "true",
    "icu": "exists (select from pg_collation where collname = 'und-x-icu')",
    "builtin": "current_setting('server_version_num')::integer >= 180000",
}
MESSAGES = (
    "no route to HOST İstanbul-İ42 after 17 ms",
    "can't read 'naïve' or «ß» of Straße 12, ID 0xDEADBEEF",
    "пользователь 4711 не найден: `имя`",
    "user 550e8400-e29b-41d4-a716-446655440000 TITLE I\u0131i",
)
QUERY = """
select array_agg(rdq.fingerprint('h', 'Error', m.message) order by m.place)
from unnest(%s::text[]) with ordinality m (message, place)
"""
RESERVED = """
select array_agg(name)
from unnest('{idempotency-key,Idempotency-Key,IDEMPOTENCY-KEY,X-ID}'::text[]) name
where not rdq._are_header_fields(jsonb_build_object(name, 'x'))
"""
NAMES = ["a-b", "ab", "a.b", "a_b", "abc", "a-c", "ac", "pay-ments", "payments", "x-1", "x1"]


@pytest.fixture
def create(server: psycopg.Connection[Any], server_dsn: str) -> Iterator[Callable[[str], str]]:
    """Create databases with a locale, and the schema; each answers with a superuser's DSN."""
    created: list[str] = []

    def create_one(locale: str) -> str:
        name = f"rdq_test_{uuid4().hex}"
        statement = f"create database {{}} owner {{}} template template0 encoding 'UTF8' {locale}"
        server.execute(sql.SQL(statement).format(sql.Identifier(name), sql.Identifier(OWNER)))
        created.append(name)
        dsn = make_conninfo(server_dsn, dbname=name)
        migrate(acting_as_owner(dsn))
        return dsn

    yield create_one
    for name in created:
        drop(server, name)


@pytest.fixture
def has(server: psycopg.Connection[Any]) -> dict[str, bool]:
    """Which providers of locales the server was built with."""
    return {
        provider: server.execute(f"select {query}".encode()).fetchall() == [(True,)]
        for provider, query in PROVIDERS.items()
    }


def test_names_and_causes_are_equal_in_databases_of_every_collation(
    create: Callable[[str], str], has: dict[str, bool]
) -> None:
    seen: list[list[str]] = []
    for locale in (locale for provider in LOCALES if has[provider] for locale in LOCALES[provider]):
        with psycopg.connect(create(locale)) as connection:
            [(fingerprints,)] = connection.execute(QUERY.encode(), [list(MESSAGES)]).fetchall()
            [(reserved,)] = connection.execute(RESERVED.encode()).fetchall()
        seen.append(fingerprints)
        assert reserved == ["idempotency-key", "Idempotency-Key", "IDEMPOTENCY-KEY"], locale
    assert len(seen) >= 3
    assert len(set(seen[0])) == len(MESSAGES)
    assert seen == [seen[0]] * len(seen)


def test_the_collations_of_its_arguments_do_not_change_what_rdq_work_runs(
    db: psycopg.Connection[Any], has: dict[str, bool]
) -> None:
    caseless = "(provider = icu, locale = 'und-u-ks-level1', deterministic = false)"
    definition = caseless if has["icu"] else 'from "POSIX"'
    db.execute(f"""
        create collation public.other {definition};
        create table public.ran (handler text);
        create schema "JOBS";
        create function "JOBS".h() returns void as $$ insert into public.ran values ('JOBS.h') $$
        language sql;
        create schema jobs;
        create function jobs."H"() returns void as $$ insert into public.ran values ('jobs.H') $$
        language sql;
        create function jobs.h() returns void as $$ insert into public.ran values ('jobs.h') $$
        language sql;
        select rdq.create_queue('q'), rdq.submit('q', 'h', '{{}}')""")
    db.execute("""
        call rdq.work(
          array['q' collate public.other], 'jobs' collate public.other,
          code_version => 'v' collate public.other
        )""")
    assert db.execute("table public.ran").fetchall() == [("jobs.h",)]
    assert db.execute("select status from rdq.tasks").fetchall() == [("SUCCEEDED",)]


def test_no_work_is_hidden_when_texts_sort_anew(
    create: Callable[[str], str], has: dict[str, bool]
) -> None:
    # https://github.com/zulip/zulip/issues/18847: a new glibc did that to indexes.
    if not has["icu"]:
        pytest.skip("this PostgreSQL was built without ICU")
    dsn = create("locale 'C.UTF-8' locale_provider icu icu_locale 'en-US-u-ka-shifted'")
    with psycopg.connect(dsn, autocommit=True) as db:
        db.execute("select rdq.create_queue(n) from unnest(%s::text[]) n", [NAMES])
        db.execute("select rdq.submit(n, 'h', 'x'::text) from unnest(%s::text[]) n", [NAMES])
        column = "datlocale" if db.info.server_version >= 170000 else "daticulocale"
        db.execute(
            f"update pg_database set {column} = 'en-US', datcollversion = '1.0'"
            " where datname = current_database()".encode()
        )
    with psycopg.connect(dsn, autocommit=True) as db:
        found = db.execute("select subject, advice from rdq.doctor(true)").fetchall()
        assert [subject for subject, _ in found] == ["database"]
        assert "refresh collation version" in found[0][1]
        claimed = db.execute("select queue from rdq.claim(null, 'tester', 100)").fetchall()
        assert sorted(queue for (queue,) in claimed) == sorted(NAMES)
