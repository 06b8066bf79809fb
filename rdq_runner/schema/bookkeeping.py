"""The records of which steps were applied and which functions were loaded.

The same database can be upgraded by ``rdq-runner migrate`` and by ``yoyo apply``, so yoyo's tables
are here too, in version 2 of their format. yoyo's own code cannot write them for us: it changes
settings of the session, which behind a pooler reach other clients.
"""

import hashlib
from collections.abc import Iterable
from typing import Any, Final

import psycopg

from rdq_runner.schema import schema_files
from rdq_runner.schema.schema_files import Step

BOOKKEEPING: Final = "rdq_migrations"
RECORDS: Final = ("_yoyo_version", "_yoyo_migration", "_yoyo_log", "yoyo_lock", "step", "loaded")
"""The tables of that schema."""

# Each table has a key. Without one, a publication of all tables forbids deletes.
_TABLES: Final = """
do $$
begin
  -- "if not exists" would ask for the right to create a schema even where it exists.
  if to_regnamespace('rdq_migrations') is null then
    if not has_database_privilege(current_database(), 'create') then
      raise insufficient_privilege using
        message = format(
          'permission denied for database %s: role "%s" may not create the schema rdq_migrations',
          current_database(), current_user),
        hint = format(
          'An administrator can prepare it, and likewise the schema rdq: '
            'create schema rdq_migrations authorization %I;',
          current_user);
    end if;
    create schema rdq_migrations;
  end if;
  perform set_config('search_path', 'rdq_migrations', true);
  if to_regclass('_yoyo_version') is null then
    create table _yoyo_version (version integer primary key, installed_at_utc timestamp);
    insert into _yoyo_version values (2, now() at time zone 'UTC');
    create table _yoyo_migration (
      migration_hash varchar(64) primary key, migration_id varchar(255), applied_at_utc timestamp
    );
    create table _yoyo_log (
      id varchar(36) primary key, migration_hash varchar(64), migration_id varchar(255),
      operation varchar(10), username varchar(255), hostname varchar(255), comment varchar(255),
      created_at_utc timestamp
    );
  end if;
  create table if not exists yoyo_lock (
    locked integer primary key default 1, ctime timestamp, pid integer not null
  );
  create table if not exists step (id text primary key, sha256 text not null);
  create table if not exists loaded (files text not null, objects text not null);
  if not exists (select from pg_index i where i.indrelid = 'loaded'::regclass) then
    alter table loaded add primary key (files);
  end if;
end
$$"""

_OBJECTS: Final = """
select md5(string_agg(o.definition, '' order by o.definition))
from (
  select pg_get_functiondef(p.oid) as definition
  from pg_proc p
  -- A user's aggregate has no such definition.
  where p.pronamespace = to_regnamespace('rdq') and p.prokind <> 'a'
  union all
  select c.oid::regclass || pg_get_viewdef(c.oid)
  from pg_class c
  where c.relnamespace = to_regnamespace('rdq') and c.relkind = 'v'
) o"""

_SEES_SUBSCRIPTIONS: Final = """
select where has_table_privilege('pg_subscription_rel', 'select')
  and has_any_column_privilege('pg_subscription', 'select')"""

_IS_SUBSCRIBED: Final = """
select from pg_subscription_rel r
join pg_subscription s on s.oid = r.srsubid
join pg_database d on d.oid = s.subdbid
where r.srrelid in ('step'::regclass, '_yoyo_migration'::regclass)
  and d.datname = current_database()"""


class Bookkeeping:
    """The records, for one transaction. It creates their tables, and sets ``search_path``."""

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self._db = connection
        connection.execute(_TABLES)

    def applied(self) -> dict[str, str | None]:
        """Return the applied steps with the hashes of their files, which yoyo does not record."""
        rows = self._db.execute(
            "select coalesce(s.id, m.migration_id), s.sha256"
            " from _yoyo_migration m full join step s on s.id = m.migration_id"
            # With these, yoyo has loaded the functions. They change no table.
            " where starts_with(m.migration_id, 'revision-') is not true"
        )
        return dict(rows.fetchall())

    def record(self, steps: Iterable[Step]) -> None:
        """Record steps as applied, as their files are now.

        A logical subscriber of the records gets them from its publisher. Its own would stop the
        replication, so until then each migration repeats the steps, which is harmless.
        """
        if (
            self._db.execute(_SEES_SUBSCRIPTIONS).rowcount
            and self._db.execute(_IS_SUBSCRIBED).rowcount
        ):
            return
        for step in steps:
            self._db.execute(
                "insert into _yoyo_migration values (%s, %s, now() at time zone 'UTC')"
                " on conflict do nothing",
                [sha256(step.id), step.id],
            )
            self._db.execute(
                "insert into step values (%s, %s)"
                " on conflict (id) do update set sha256 = excluded.sha256",
                [step.id, sha256(step.text)],
            )

    def forget_steps(self) -> bool:
        """Delete the records of the steps, and return whether there were any."""
        return self._db.execute("delete from _yoyo_migration; delete from step").rowcount > 0

    def has_functions(self) -> bool:
        """Whether the functions and views are those of this package, and nobody changed them."""
        query = f"select from loaded where files = %s and objects = ({_OBJECTS})"
        return self._db.execute(query, [_files()]).rowcount > 0

    def record_functions(self) -> None:
        """Record that the functions of this package were loaded."""
        # A logical subscriber has written the same key, so an insert would stop its replication.
        update = f"update loaded set files = %s, objects = ({_OBJECTS})"
        if not self._db.execute(update, [_files()]).rowcount:
            self._db.execute(f"insert into loaded values (%s, ({_OBJECTS}))", [_files()])

    def yoyo_process(self) -> int | None:
        """Return the process id of a ``yoyo apply`` that runs or was killed."""
        row = self._db.execute("select pid from yoyo_lock").fetchone()
        return row[0] if row else None

    def lock_out_yoyo(self) -> None:
        """Remove its row, and let one that starts now wait for the end of the transaction."""
        self._db.execute("lock table yoyo_lock in exclusive mode; delete from yoyo_lock")


def sha256(text: str) -> str:
    """Return the hash of a text, in hexadecimal."""
    return hashlib.sha256(text.encode()).hexdigest()


def _files() -> str:
    return sha256(
        schema_files.text(schema_files.BEGIN) + "".join(schema_files.functions().values())
    )
