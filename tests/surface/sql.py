"""SQL: functions, views, who may use them, error codes and the settings of a queue."""

import re
from uuid import uuid4

import psycopg
from psycopg.rows import namedtuple_row
from psycopg.types.numeric import Oid

from rdq_runner.schema import schema_files
from tests.surface.facts import PRIVATE

# A statement that is under way would run a new body in the old language, or with the old rights.
MANNER = """
    (select lanname from pg_language where oid = prolang)
      || case when prosecdef then ', as its owner' else ', as its caller' end
"""
FUNCTIONS = f"""
    select p.oid, p.proname as name, p.pronargs - p.pronargdefaults as required, {MANNER} as manner,
      p.proargtypes::regtype[]::text[] as types, coalesce(p.proargnames, '{{}}') as names,
      array(select pg_get_function_arg_default(p.oid, n) from generate_series(1, p.pronargs) n)
        as defaults,
      repeat('setof ', p.proretset::int) || p.prorettype::regtype
        || case p.prokind when 'p' then ', as a procedure' else '' end as result,
      t.typrelid as relation,
      array(
        select a.name || ' ' || a.type::regtype
        from unnest(p.proargnames, p.proallargtypes, p.proargmodes) a (name, type, mode)
        where a.mode in ('o', 'b', 't')
      ) as columns,
      count(*) over (partition by p.proname) > 1 as overloaded
    from pg_proc p join pg_type t on t.oid = p.prorettype
    where p.pronamespace = 'rdq'::regnamespace and p.proname !~ '^_'
"""
PRIVATE_FUNCTIONS = f"""
    select oid::regprocedure::text, pg_get_function_identity_arguments(oid), pronargdefaults,
      pg_get_function_result(oid), {MANNER}
    from pg_proc where pronamespace = 'rdq'::regnamespace and proname ~ '^_'
"""
VIEWS = """
    select oid, relname from pg_class
    where relnamespace = 'rdq'::regnamespace and relkind = 'v' and relname !~ '^_'
"""
COLUMNS = """
    select attname || ' ' || format_type(atttypid, atttypmod) from pg_attribute
    where attrelid = %s and attnum > 0 and not attisdropped order by attnum
"""


def facts(dsn):
    with (
        psycopg.connect(dsn, row_factory=namedtuple_row) as db,
        db.transaction(force_rollback=True),
    ):
        roles = {}
        for capability in _values(db, "select capability from rdq.my_access()"):
            roles[capability] = role = f"rdq_test_{uuid4().hex}"
            db.execute(f"create role {role}")
            db.execute("select rdq.grant_access(%s, %s)", [role, capability])
        for function in db.execute(FUNCTIONS).fetchall():
            subject = f"rdq.{function.name}({', '.join(function.types[: function.required])})"
            claims = [
                *_signature(db, function),
                *_calls(db, function),
                *_granted(db, roles, "has_function_privilege(role, %s, 'execute')", function.oid),
            ]
            yield from (f"{subject}: {claim}" for claim in claims)
        for oid, name in db.execute(VIEWS).fetchall():
            columns = _values(db, COLUMNS, oid)
            claims = [
                f"columns {len(columns)}",  # a prepared "select *" fails if there is one more
                *_numbered("column", columns),
                *_granted(db, roles, "has_table_privilege(role, %s, 'select')", oid),
            ]
            yield from (f"view rdq.{name}: {claim}" for claim in claims)
        # Released runners refuse a schema whose version begins otherwise.
        [version] = _values(db, "select rdq.version()")
        yield f"rdq.version(): begins with {'.'.join(version.split('.')[:2])}."
        yield from _error_codes(db)
        yield from _settings(db)
    yield from _front()


def private_facts(dsn):
    """What "create or replace" cannot change of a private function, and old calls rely on."""
    with psycopg.connect(dsn) as db:
        for name, parameters, defaults, result, manner in db.execute(PRIVATE_FUNCTIONS):
            yield f"{PRIVATE}{name}: takes ({parameters}), {defaults} with a default"
            yield f"{PRIVATE}{name}: returns {result}"
            yield f"{PRIVATE}{name}: runs in {manner}"


def _front():
    """The functions that only the front of a cluster has; no Citus is at hand to ask."""
    source = (schema_files.SQL / "cluster/coordinator/front.sql").read_text(encoding="utf-8")
    header = r"create or replace function (rdq\.[a-z]\w*)\(([^()]*)\)\s+returns (.*)"
    for name, parameters, result in re.findall(header, source):
        yield f"front {name}({' '.join(parameters.split())}): returns {' '.join(result.split())}"


def _signature(db, function):
    """The counts make a further parameter or result column a change."""
    yield f"parameters {len(function.types)}"
    parameters = zip(function.names, function.types, function.defaults, strict=False)
    yield from _numbered(
        "parameter",
        [f"{name} {type_}" + (f" = {value}" if value else "") for name, type_, value in parameters],
    )
    yield f"returns {function.result}"
    yield f"runs in {function.manner}"
    if columns := function.columns or _values(db, COLUMNS, function.relation):
        yield f"columns {len(columns)}"
        yield from _numbered("column", columns)


def _calls(db, function):
    """Say which kinds of calls reach a function, with any number of its optional arguments."""
    if not function.overloaded:
        yield "is unique by its name, as in a grant without parameters"
    typed = [f"null::{type_}" for type_ in function.types]
    for style, values in {"typed": typed, "untyped": ["null"] * len(typed)}.items():
        named = [f'"{name}" => {each}' for name, each in zip(function.names, values, strict=False)]
        required, counts = function.required, range(function.required, len(values) + 1)
        for notation, calls in {
            "positional": [values[:count] for count in counts],
            "named": [named[:required] + named[count : count + 1] for count in counts],
        }.items():
            if not function.overloaded or all(_reaches(db, function, call) for call in calls):
                yield f"resolves {style} {notation} calls, whatever overloads there are"


def _reaches(db, function, arguments):
    """Ask PostgreSQL: a view depends on the overload that its call resolves to."""
    call = f"rdq.{function.name}({', '.join(arguments)})"
    query = """
        select from pg_depend
        where refclassid = 'pg_proc'::regclass and refobjid = %s
          and classid = 'pg_rewrite'::regclass"""
    try:
        with db.transaction(force_rollback=True):
            before = db.execute(query, [function.oid]).rowcount
            db.execute(f"create temporary view caller as select from {call}")
            return db.execute(query, [function.oid]).rowcount > before
    # No view can call a procedure, so any overload of one counts as a break.
    except psycopg.errors.AmbiguousFunction, psycopg.errors.WrongObjectType:
        return False


def _granted(db, roles, check, oid):
    query = f"select role from unnest(%s::name[]) role where {check}"
    allowed = _values(db, query, [*roles.values()], Oid(oid))
    return [f"granted to {capability}" for capability, role in roles.items() if role in allowed]


def _error_codes(db):
    query = "select prosrc from pg_proc where pronamespace = 'rdq'::regnamespace"
    for code in re.findall(r"(?:sqlstate|errcode =) '(RD\d+)'", " ".join(_values(db, query))):
        yield f"error {code}: exists"


def _settings(db):
    query = "select key, kind, initial::text, minimum, maximum from rdq._setting_definitions()"
    for key, kinds, initial, minimum, maximum in db.execute(query):
        yield f"setting {key}: default {initial}"
        yield from (f"setting {key}: accepts {kind}" for kind in kinds.split("|"))
        for side, bound in {"least": minimum, "most": maximum}.items():
            if bound is not None:
                yield f"setting {key}: requires at {side} {bound:.12g}"


def _numbered(noun, items):
    return [f"{noun}-{place:02} {item}" for place, item in enumerate(items, 1)]


def _values(db, query, *arguments):
    return [row[0] for row in db.execute(query, arguments or None)]
