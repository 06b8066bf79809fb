"""Writes sql/tables.sql: the tables and indexes as the migrations leave them.

The statements come from the catalogue. The comments and the order come from the file itself, and
are in no database: COMMENT ON would make an upgrade wait for a vacuum of its table.

It also writes sql/base/indexes.sql, the list with which an installation is compared.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from textwrap import fill, wrap
from typing import Any, Final

import psycopg

from tools.reference import new_database
from tools.template import ensure_template
from tools.testbed import obtain

PATH: Final = Path(__file__).parents[1] / "sql/tables.sql"
INDEX_LIST: Final = PATH.parent / "base/indexes.sql"

TABLES: Final = """
    select relname, array_to_string(reloptions, ', ')
    from pg_class
    where relnamespace = 'rdq'::regnamespace and relkind = 'r'
    order by relname
    """
COLUMNS: Final = """
    select a.attname, concat_ws(' ',
      a.attname, format_type(a.atttypid, a.atttypmod),
      case when a.attcollation <> t.typcollation
        then 'collate ' || a.attcollation::regcollation end,
      case when a.attnotnull then 'not null' end,
      'default ' || pg_get_expr(d.adbin, d.adrelid, true)
    )
    from pg_attribute a
    join pg_type t on t.oid = a.atttypid
    left join pg_attrdef d on (d.adrelid, d.adnum) = (a.attrelid, a.attnum)
    where a.attrelid = %s::regclass and a.attnum > 0 and not a.attisdropped
    order by a.attnum
    """
# From PostgreSQL 18 on, "not null" is a constraint too.
CONSTRAINTS: Final = """
    select '', pg_get_constraintdef(oid, true)
    from pg_constraint
    where conrelid = %s::regclass and contype <> 'n'
    order by contype = 'c', contype, conkey, conname
    """
INDEXES: Final = """
    select c.relname, pg_get_indexdef(c.oid, 0, true)
    from pg_index i
    join pg_class c on c.oid = i.indexrelid
    where i.indrelid = %s::regclass
      and not exists (select from pg_constraint where conindid = c.oid)
    order by c.relname
    """
ALL_INDEXES: Final = """
    select t.relname, c.relname,
      coalesce(pg_get_constraintdef(k.oid, true), pg_get_indexdef(c.oid, 0, true))
    from pg_index i
    join pg_class c on c.oid = i.indexrelid
    join pg_class t on t.oid = i.indrelid
    left join pg_constraint k on k.conindid = c.oid
    where c.relnamespace = 'rdq'::regnamespace
    order by t.relname, c.relname
    """
_INDEX_LIST: Final = """\
-- Indexes: all that an installation has. "make tables" writes this file; tables.sql explains them.

-- Returns each index, with its table and the statement or constraint that makes it.
-- Every table has one.
create or replace function rdq._expected_indexes()
returns table (table_name name, index_name name, definition text)
language sql immutable
as $$
  select i.table_name::name, i.index_name::name, i.definition
  from (
    values
{}
  ) i (table_name, index_name, definition)
$$;
"""
SPELLINGS: Final = {
    "timestamp with time zone": "timestamptz",
    " using btree": "",
    r"(?<=['\d])::(text(\[\])?|timestamptz|interval|double precision|numeric)": "",
    r"= any \(array\[(.*?)\]\)": r"in (\1)",
    "'00:00:00'": "'0'",
}
_NAMED: Final = re.compile(r"create table (rdq\.\w+)|create (?:unique )?index (\w+)|  (\w+) ")


def comments(text: str) -> dict[str, str]:
    """Return the comments and blank lines above each table, column and index, in their order."""
    found: dict[str, str] = {}
    table = above = ""
    for line in text.splitlines(keepends=True):
        if line.isspace() or line.lstrip().startswith("--"):
            above += line
            continue
        if named := _NAMED.match(line):
            table = named[1] or table
            found[named[1] or named[2] or f"{table} {named[3]}"] = above
        above = ""
    return found


def uncommented(text: str) -> list[str]:
    """Return the tables and indexes that have no comment right above them."""
    return [
        name
        for name, above in comments(text).items()
        if " " not in name and not re.search(r"-- \S.*\n\Z", above)
    ]


def tables(dsn: str, text: str) -> str:
    """Return the file for a database, with the comments of this text. New tables come last."""
    above = comments(text)
    with psycopg.connect(dsn) as db:
        db.execute("set local search_path = pg_catalog; set local intervalstyle = postgres")
        options = {f"rdq.{name}": given for name, given in db.execute(TABLES)}
        names = [name for name in above | options if name in options]
        return "".join(part for name in names for part in _table(db, name, options[name], above))


def index_list(dsn: str) -> str:
    """Return sql/base/indexes.sql for a database."""
    with psycopg.connect(dsn) as db:
        db.execute("set local search_path = pg_catalog; set local intervalstyle = postgres")
        return _INDEX_LIST.format(",\n".join(_index_row(*row) for row in db.execute(ALL_INDEXES)))


def _index_row(table: str, index: str, definition: str) -> str:
    # SQL joins strings that only a line break separates.
    parts = wrap(_spelled(definition), 100, drop_whitespace=False, break_on_hyphens=False)
    strings = "\n        ".join("'" + part.replace("'", "''") + "'" for part in parts)
    names = f"      ('{table}', '{index}',"
    return names + (" " if len(names + strings) < 118 else "\n        ") + strings + ")"


def _table(
    db: psycopg.Connection[Any], table: str, options: str | None, above: dict[str, str]
) -> Iterator[str]:
    yield above.get(table, "\n") + f"create table {table} (\n"
    members = [*db.execute(COLUMNS, [table]), *db.execute(CONSTRAINTS, [table])]
    yield ",\n".join(above.get(f"{table} {name}", "") + _plain(f"  {sql}") for name, sql in members)
    yield f"\n) with ({options.replace('=', ' = ')});\n" if options else "\n);\n"
    for name, sql in db.execute(INDEXES, [table]):
        yield f"{above.get(name, '')}{_plain(sql)};\n"


def _plain(sql: str) -> str:
    return fill(_spelled(sql), 124, subsequent_indent="    ", break_on_hyphens=False)


def _spelled(sql: str) -> str:
    """Spell a definition of the catalogue as the migrations do."""
    sql = re.sub(r"""('[^']*'|"[^"]*")|\w+""", lambda word: word[1] or word[0].lower(), sql)
    for theirs, ours in SPELLINGS.items():
        sql = re.sub(theirs, ours, sql)
    return sql


def main() -> None:
    """Write the files, and fail if a comment is missing."""
    with obtain() as server_dsn:
        ensure_template(server_dsn)
        with new_database(server_dsn) as dsn:
            text = tables(dsn, PATH.read_text(encoding="utf-8"))
            INDEX_LIST.write_text(index_list(dsn), encoding="utf-8")
    PATH.write_text(text, encoding="utf-8")
    if names := uncommented(text):
        raise SystemExit(f"Write a comment above these in sql/tables.sql: {', '.join(names)}")


if __name__ == "__main__":
    main()
