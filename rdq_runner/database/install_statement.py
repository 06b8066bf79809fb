"""`install.sql` as one statement, for the migrations of Django and Alembic.

`migrate` needs a direct connection of its own. A statement runs on the connection that the
framework has: in its transaction, with its role and its driver, and also behind a pooler.
"""

from importlib import metadata
from typing import Final

from rdq_runner.database import schema_files
from rdq_runner.database.migrate import BOOKKEEPING

_STATEMENT: Final = """
do $rdq_install$
declare
  ours constant jsonb := jsonb_build_object(
    'check_function_bodies', 'off', 'standard_conforming_strings', 'on',
    'client_min_messages', 'warning', 'lock_timeout', '5s'
  );
  theirs constant jsonb :=
    (select jsonb_object_agg(name, current_setting(name)) from jsonb_object_keys(ours) name);
  installed text;
  detail text;
  hint text;
begin
  perform set_config(key, value, true) from jsonb_each_text(ours);
  perform pg_advisory_xact_lock(hashtextextended('{lock}', 0));
  if to_regprocedure('rdq.version()') is not null then
    installed := rdq.version();
  end if;
  -- 1.0.dev1 is compared as 1.0.-1.1.0, which comes before 1.0.0.
  if string_to_array(replace(installed, 'dev', '-1.') || '.0', '.')::integer[]
    > string_to_array(replace('{version}', 'dev', '-1.') || '.0', '.')::integer[]
  then
    raise 'it has version %, this package only {version}: upgrade rdq-runner', installed;
  elsif installed is distinct from '{version}' then
    execute $rdq_files${files}$rdq_files$;
  end if;
  perform set_config(key, value, true) from jsonb_each_text(theirs);
exception when others then
  -- The error is raised anew, because its context would quote all files.
  get stacked diagnostics detail = pg_exception_detail, hint = pg_exception_hint;
  if sqlstate = '55P03' then
    hint := 'Another session has kept a lock on it. Try again when its transaction has ended.';
  end if;
  raise 'the schema rdq was not changed: %',
    concat_ws(chr(10), sqlerrm, nullif(detail, ''), nullif(hint, '')) using errcode = sqlstate;
end
$rdq_install$"""


def install_statement() -> str:
    """Return a statement that installs or upgrades the schema, unless it has this version."""
    version = metadata.version("rdq-runner")
    return _STATEMENT.format(lock=BOOKKEEPING, version=version, files=schema_files.included())
