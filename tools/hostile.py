"""A database with the worst defaults that a server, a database or a role may have.

Nothing depends on any of them: the pgTAP tests pass here, too. They are there before the schema is
installed, since some decide what a file means, and not what a call does.
"""

from typing import Any, Final

import psycopg
from psycopg import sql
from psycopg.conninfo import make_conninfo

from tools.template import OWNER

# A call has these unless it sets its own. A single session waits for no lock but that of a vacuum.
SETTINGS: Final = {
    "backslash_quote": "off",
    "bytea_output": "escape",
    "client_encoding": "LATIN1",
    "datestyle": "SQL, DMY",
    "default_toast_compression": "pglz",
    "default_transaction_isolation": "serializable",
    "extra_float_digits": "-15",
    "idle_in_transaction_session_timeout": "20s",
    "intervalstyle": "sql_standard",
    "lock_timeout": "2s",
    "plan_cache_mode": "force_generic_plan",
    "plpgsql.variable_conflict": "use_variable",
    "row_security": "off",
    "search_path": "public",
    "statement_timeout": "2min",
    "timezone": "America/St_Johns",
    "transform_null_equals": "on",
}
_UP_TO_18: Final = {"escape_string_warning": "off", "standard_conforming_strings": "off"}

# By the provider that has them: letters whose upper and lower case are not those of English.
_TURKISH: Final = "locale 'C' locale_provider icu icu_locale 'tr-TR'"
_BYTES: Final = "locale 'C'"

_SHADOWS: Final = """
create table public.task (id integer);
create table public.due (id integer);
create table public.lease (id integer);
create table public.dead (id integer);
create table public.attempt (id integer);
create table public.queue (id integer);
create function public.submit(text) returns text language sql return 'shadow';
create function public._queue(text) returns text language sql return 'shadow';
"""


def create(server: psycopg.Connection[Any], server_dsn: str, name: str) -> str:
    """Create it, without the schema; return a superuser's DSN of it."""
    has_icu = server.execute("select 1 from pg_collation where collname = 'und-x-icu'").fetchone()
    locale = _TURKISH if has_icu else _BYTES
    database = sql.Identifier(name)
    server.execute(
        sql.SQL("create database {} owner {} template template0 encoding 'UTF8' {}").format(
            database, sql.Identifier(OWNER), sql.SQL(locale)
        )
    )
    configure(server, name)
    dsn = make_conninfo(server_dsn, dbname=name)
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute(_SHADOWS)
    return dsn


def has_escaping_strings(server: psycopg.Connection[Any]) -> bool:
    """Whether standard_conforming_strings can be off, which PostgreSQL 19 refuses."""
    return server.info.server_version < 190000


def configure(server: psycopg.Connection[Any], name: str) -> None:
    """Give every new session in a database these settings."""
    settings = SETTINGS | (_UP_TO_18 if has_escaping_strings(server) else {})
    for setting, value in settings.items():
        parts = sql.Identifier(name), sql.Identifier(*setting.split(".")), value
        server.execute(sql.SQL("alter database {} set {} = {}").format(*parts))
