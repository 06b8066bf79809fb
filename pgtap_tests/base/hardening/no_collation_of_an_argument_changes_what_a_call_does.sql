-- The collation of an argument decides what "=" means in a function, also in one with the owner's rights. Here every
-- public function is called with each of its texts under a collation of the caller's: it does what it always does.
begin isolation level read committed;  -- as rdq.drop_queue asks for
\ir ../../helpers/common.psql
\ir ../../helpers/collation.psql
\ir ../../helpers/calls.psql

select pg_temp.create_hostile_collation('pg_temp.evil');

create temporary table collation_of (name text);
insert into collation_of values ('pg_catalog."C"'), ('ucs_basic'), ('"POSIX"'), ('pg_temp.evil');

-- The error, or how many rows there were and what is stored then (but for ids and times), and all is as it was.
create function pg_temp.outcome(statement text) returns text
language plpgsql
as $$
declare
  rows bigint;
begin
  execute 'select count(*) from (select * from ' || statement || ') s' into rows;
  raise exception using errcode = 'ZZ000', message = concat_ws(' ', rows,
    (select jsonb_agg(jsonb_build_array(queue, lease, paused_at is null) order by queue) from rdq.queue),
    (select jsonb_agg(jsonb_build_array(queue, n) order by queue) from (select queue, count(*) n from rdq.due group by 1) t),
    (select jsonb_agg(jsonb_build_array(queue, n) order by queue) from (select queue, count(*) n from rdq.dead group by 1) t),
    (select count(*) from rdq.lease), (select count(*) from rdq.runner), (select count(*) from rdq.endpoint),
    (select count(*) from rdq.lane), (select count(*) from rdq.turn), (select count(*) from rdq.access), (select count(*) from rdq.audit));
exception when sqlstate 'ZZ000' then
  return sqlerrm;
when others then
  return sqlstate || ' ' || sqlerrm;
end
$$;

select plan(2 + (count(*) * 4)::integer) from call;
select is_empty(
  $$
    select distinct p.proname::text
    from rdq._capabilities() c
    cross join unnest(c.names) n (name)
    join pg_proc p on p.pronamespace = 'rdq'::regnamespace and p.proname = n.name
    where exists (
        select from unnest(p.proargtypes) a (type) join pg_type t on t.oid = a.type where t.typcollation <> 0
      )
      -- These call others with what they were given, and compare nothing.
      and p.proname not in ('_may_see_redrive')
      -- These have only the rights of their caller, and get their texts from rdq.guard or rdq.work.
      and p.proname <> all (rdq._handler_functions() || '{_check_name,_is_name,_dotted_strings,_uses_row_type}')
      -- These cannot run in a transaction; tests/sql/races/test_collations.py calls them.
      and p.proname not in ('work', '_work_on_one')
      and not exists (select from call k where k.name = p.proname)
  $$,
  'every public function that takes a text is called here');
create temporary table usual as
select c.statement, pg_temp.outcome(replace(c.statement, '~', '')) as outcome from call c;
select is_empty(
  $$ select * from usual where outcome !~ E'^[0-9]+ \\[' $$,
  'each of the calls does something');
-- A statement for each, because all together can outlast a statement_timeout.
select format(
  'select is(pg_temp.outcome(%L), %L, %L)',
  replace(c.statement, '~', ' collate ' || o.name), c.outcome, o.name || ': ' || c.statement)
from usual c
cross join collation_of o
\gexec

select * from finish();
rollback;
