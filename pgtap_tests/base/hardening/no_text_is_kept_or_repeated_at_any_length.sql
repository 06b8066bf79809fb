-- Whatever somebody gives is read by others afterwards: in the tables, in the audit, in the log of the server. Here every
-- text of every public function is in turn one of 300 kB: it is cut or refused, and no refusal repeats it.
begin;
\ir ../../helpers/common.psql
\ir ../../helpers/calls.psql

create temporary table attempt as
select c.statement, place, replace(regexp_replace(c.statement, $$'[^']*'~$$, $$repeat('x', 300000)$$, 1, place), '~', '') as long
from call c
cross join lateral generate_series(1, regexp_count(c.statement, $$'[^']*'~$$)) place;

-- How many bytes the longest row has then that is stored anywhere, or the refusal; and all is as it was.
create function pg_temp.bytes_left_by(statement text) returns integer
language plpgsql
as $$
declare
  name text;
  longest integer := 0;
  found integer;
  hint text;
begin
  execute 'select from ' || statement;
  for name in
    select c.oid::regclass::text from pg_class c where c.relnamespace = 'rdq'::regnamespace and c.relkind = 'r'
  loop
    execute format('select coalesce(max(octet_length(t::text)), 0) from %s t', name) into found;
    longest := greatest(longest, found);
  end loop;
  raise exception using errcode = 'ZZ000', message = longest;
exception when sqlstate 'ZZ000' then
  return sqlerrm;
when others then
  get stacked diagnostics hint = pg_exception_hint;
  return octet_length(sqlerrm || hint);
end
$$;

select plan(count(*)::integer) from attempt;
select cmp_ok(pg_temp.bytes_left_by(a.long), '<', 80000, format('argument %s of %s', a.place, a.statement)) from attempt a;

select * from finish();
rollback;
