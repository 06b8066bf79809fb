-- With an empty search_path only pg_catalog is found without a schema.
-- For PL/pgSQL, see tests/sql/test_bodies.py.
begin;
\ir ../../helpers/common.psql
select plan(2);

-- Functions in the language SQL, made again: their bodies are analysed then.
create function pg_temp.remake(function oid) returns text
language plpgsql
set search_path = ''
as $$
declare
  definition constant text := pg_get_functiondef(function);
begin
  execute definition;
  return null;
exception when others then
  return sqlerrm;
end
$$;

select cmp_ok(count(*), '>', 20::bigint, 'there are functions in SQL')
from pg_proc p join pg_language l on l.oid = p.prolang where p.pronamespace = 'rdq'::regnamespace and l.lanname = 'sql';
select is_empty(
  $$
    select p.oid::regprocedure, pg_temp.remake(p.oid)
    from pg_proc p
    join pg_language l on l.oid = p.prolang
    where p.pronamespace = 'rdq'::regnamespace and l.lanname = 'sql' and pg_temp.remake(p.oid) is not null
  $$,
  'in SQL');

select * from finish();
rollback;
