"""The SQL reference, docs/reference/sql.md, from the comments in the catalogue and the examples.

    python -m tools.reference     writes the page, the other references, and the pictures

A test compares them with what this module would write.
"""

import os
import re
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any

import psycopg
from psycopg.conninfo import make_conninfo

from tools import (
    command_reference,
    python_reference,
    runner_reference,
    screenshots,
    server_reference,
)
from tools.examples import run_examples
from tools.template import clone, drop, ensure_template
from tools.testbed import obtain

PATH = Path(__file__).parents[1] / "docs/reference/sql.md"

HEAD = """\
# SQL reference

Most people need these twelve. In psql, `table rdq.help;` lists all by topic.

| to | use |
| --- | --- |
| set up | [`create_queue`](#rdqcreate_queue), [`grant_access`](#rdqgrant_access) |
| hand over work | [`submit`](#rdqsubmit) |
| work on it | [`claim`](#rdqclaim), [`complete`](#rdqcomplete), [`fail`](#rdqfail) |
| see what is wrong | [`causes`](#view-rdqcauses), [`doctor`](#rdqdoctor) |
| see what has failed | [`failures`](#view-rdqfailures), [`history`](#rdqhistory) |
| redrive one task | [`redrive`](#rdqredrive) |
| act on many, [as in this story](../operate/psql.md) | [`start_run`](#rdqstart_run) |

All are in the schema `rdq`. Below, they are grouped by the capability that a role needs to use
them. An inspector is also a viewer, an operator also an inspector, and an admin everything but a
server.
Pass optional parameters by name: `max_tasks => 10`.
[Errors](errors.md) explains the codes, and [concepts](../concepts.md) says what
happens to a task.

The examples are one story, which [examples.sql](examples.sql) tells from the beginning. Names such
as `:'task_id'` are variables of psql: a query that ends with `\\gset` stores its columns in them.

<!-- `make reference` writes this page, from the comments in sql/ and from examples.sql. -->
"""

SECTIONS = {
    "producer": "Producers",
    "worker": "Workers",
    "viewer": "Viewers",
    "inspector": "Inspectors",
    "operator": "Operators",
    "admin": "Admins",
    "server": "Servers",
    "owner": "The owner",
}
# No capability gives these.
OF_THE_OWNER = ["reset"]

FUNCTIONS = """
select
  p.proname,
  array(select pg_get_function_arg_default(p.oid, n) from generate_series(1, p.pronargs) n),
  (p.proargnames)[1:p.pronargs],
  array(select format_type(t, null) from unnest(p.proargtypes) with ordinality a (t, n) order by n),
  pg_get_function_result(p.oid),
  obj_description(p.oid, 'pg_proc')
from pg_proc p
where p.pronamespace = 'rdq'::regnamespace
  and p.proname = any (%s)
  and p.proname not like '\\_%%'
order by p.proname, p.oid
"""

VIEWS = """
select c.relname, obj_description(c.oid, 'pg_class'), array_agg(a.attname order by a.attnum)
from pg_class c
join pg_attribute a on a.attrelid = c.oid and a.attnum > 0
where c.relnamespace = 'rdq'::regnamespace and c.relkind = 'v' and c.relname = any (%s)
group by c.oid, c.relname
order by c.relname
"""


def reference(dsn: str) -> str:
    """Return the text of the page for the schema in a database whose queues are empty.

    :raises KeyError: there is no example for this function or view.
    """
    examples = run_examples(dsn)
    shown: set[str] = set()
    parts = [HEAD]
    with psycopg.connect(dsn) as connection:
        capabilities = connection.execute("select capability, names from rdq._capabilities()")
        names: dict[str, list[str]] = dict(capabilities.fetchall()) | {"owner": OF_THE_OWNER}
        for capability, title in SECTIONS.items():
            new = [name for name in names[capability] if name not in shown]
            shown.update(new)
            parts.append(f"## {title}\n")
            for name, comment, columns in connection.execute(VIEWS, [new]):
                parts.append(f"### view `rdq.{name}`\n\n{comment}\n")
                parts.append(f"Columns: `{', '.join(columns)}`\n")
                parts.append(f"Example:\n\n{examples.pop(f'view rdq.{name}')}")
            for name, overloads in groupby(connection.execute(FUNCTIONS, [new]), itemgetter(0)):
                parts += [f"### `rdq.{name}`\n", *_described(name, list(overloads))]
                parts.append(f"Example:\n\n{examples.pop(f'rdq.{name}')}")
    assert not examples, f"there is nothing of this name: {', '.join(examples)}"
    return "\n".join(parts)


def _described(name: str, overloads: list[tuple[Any, ...]]) -> Iterator[str]:
    first: list[str] = []
    for _, defaults, argument_names, types, result, comment in overloads:
        arguments = [
            f"{argument} {_short(type_)}" + (f" default {_short(default)}" if default else "")
            for argument, type_, default in zip(argument_names or [], types, defaults, strict=True)
        ]
        # An overload is shown by what is different in it.
        shown = [a for a in arguments if a not in first] + ["…"] if first else arguments
        yield f"```sql\n{_signature(name, shown, result)}\n```\n\n{comment}\n"
        first = first or arguments


def _signature(name: str, arguments: list[str], result: str | None) -> str:
    """Declare a function, or show the call of a procedure, which has no result."""
    start = f"rdq.{name}(" if result else f"call rdq.{name}("
    end = f") returns {_short(result)}" if result else ")"
    one_line = f"{start}{', '.join(arguments)}{end}"
    if len(one_line) <= 100:
        return one_line
    if not arguments:
        return _wrapped(one_line)
    listed = ",\n  ".join(arguments)
    return f"{start}\n  {listed}\n{_wrapped(end)}"


def _wrapped(declared: str) -> str:
    """Break a long line after commas, never between a name and its type."""
    tied = declared.replace(" ", "\xa0").replace(",\xa0", ", ")
    return textwrap.fill(tied, 100, subsequent_indent="  ").replace("\xa0", " ")


def _short(declared: str) -> str:
    """Write types and defaults as people type them."""
    declared = re.sub(r"::[a-z]+( [a-z ]+)?(\[\])?", "", declared).replace("NULL", "null")
    return (
        declared.replace("timestamp with time zone", "timestamptz")
        .replace("TABLE(", "table (")
        .replace("SETOF", "setof")
    )


@contextmanager
def new_database(server_dsn: str) -> Iterator[str]:
    """Provide a database with rdq, until the block ends."""
    name = f"rdq_reference_{os.getpid()}"
    with psycopg.connect(server_dsn, autocommit=True) as server:
        clone(server, name)
        try:
            yield make_conninfo(server_dsn, dbname=name)
        finally:
            drop(server, name)


def main() -> None:
    """Write the pages and the pictures."""
    command_reference.write()
    python_reference.write()
    runner_reference.write()
    server_reference.write()
    with obtain() as server_dsn:
        ensure_template(server_dsn)
        with new_database(server_dsn) as dsn:
            PATH.write_text(reference(dsn), encoding="utf-8")
        with new_database(server_dsn) as dsn:
            for path, picture in screenshots.take(dsn).items():
                path.write_text(picture, encoding="utf-8")


if __name__ == "__main__":
    main()
