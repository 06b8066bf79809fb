"""`install.sql` as one statement, for Django, Alembic and the plain script of the SDKs.

`migrate` needs connections of its own. A statement runs on the connection that the framework has:
in its transaction, with its role and its driver.
"""

from itertools import groupby
from typing import Final

from rdq_runner.database.version import REVISION
from rdq_runner.schema import schema_files
from rdq_runner.schema.bookkeeping import BOOKKEEPING

_STATEMENT: Final = """
do $rdq_install$
declare
  ours constant jsonb := jsonb_build_object(
    'check_function_bodies', 'off', 'standard_conforming_strings', 'on',
    'client_min_messages', 'warning', 'lock_timeout', '5s', 'role', current_setting('role'),
    'statement_timeout', '0'
  ) || case when current_setting('transaction_timeout', true) is null
    then '{{}}' else '{{"transaction_timeout": "0"}}' end::jsonb;
  theirs constant jsonb :=
    (select jsonb_object_agg(name, current_setting(name)) from jsonb_object_keys(ours) name);
  installed integer := 0;
  detail text;
  hint text;
begin
  perform set_config(key, value, true) from jsonb_each_text(ours || '{{"lock_timeout": "1min"}}');
  perform pg_advisory_xact_lock(hashtextextended('{lock}', 0));
  perform set_config('lock_timeout', ours ->> 'lock_timeout', true);
  -- A role that may not ask goes on to the first file, which names the owner.
  if exists (
    select from pg_proc p
    where p.pronamespace = to_regnamespace('rdq') and p.proname = 'revision' and p.pronargs = 0
      and has_schema_privilege(p.pronamespace, 'usage') and has_function_privilege(p.oid, 'execute')
  ) then
    installed := rdq.revision();
  end if;
  if installed < {revision} then
    set local rdq.upgrade_tables = '{{{tables}}}';
    set local rdq.upgrade_functions = on;
    {files}
  end if;
  perform set_config(key, value, true) from jsonb_each_text(theirs);
exception when others or query_canceled then
  -- The error is raised anew, because its context would quote all files.
  get stacked diagnostics detail = pg_exception_detail, hint = pg_exception_hint;
  if sqlstate = '55P03' and hint = '' then
    hint := 'Another session has kept a lock on it. Try again when its transaction has ended.';
  end if;
  raise 'the schema rdq was not changed: %',
    concat_ws(chr(10), sqlerrm, nullif(detail, ''), nullif(hint, '')) using errcode = sqlstate;
end
$rdq_install$"""

# A statement cannot stop its own timer, so that takes one before it and one after it.
_LIFT_TIMEOUT: Final = """
do $$ begin
  perform set_config('rdq.statement_timeout', current_setting('statement_timeout'), true);
  set local statement_timeout = 0;
end $$"""
# Outside a transaction, the statement above has left nothing to restore.
_RESTORE_TIMEOUT: Final = """
do $$ begin
  perform set_config('statement_timeout', theirs, true)
  from current_setting('rdq.statement_timeout', true) theirs where theirs <> '';
end $$"""


def install_statements() -> list[str]:
    """Return statements for one transaction: `install_statement`, without a statement_timeout."""
    return [_LIFT_TIMEOUT, install_statement(), _RESTORE_TIMEOUT]


def install_statement() -> str:
    """Return a statement that installs or upgrades the schema, if it is older than this package."""
    steps = schema_files.steps()
    files = [_execute(schema_files.text(schema_files.BEGIN))]
    for marker, group in groupby(steps, lambda step: step.marker):
        run = _execute(*(step.text for step in group))
        files.append(f"if not ({marker}) then {run} end if;" if marker else run)
    files.append(_execute(*schema_files.functions().values()))
    return _STATEMENT.format(
        lock=BOOKKEEPING,
        revision=REVISION,
        tables=",".join(table for step in steps if not step.marker for table in step.tables),
        files="\n    ".join(files),
    )


def _execute(*texts: str) -> str:
    return "execute $rdq_files$" + "\n".join(texts) + "$rdq_files$;"
