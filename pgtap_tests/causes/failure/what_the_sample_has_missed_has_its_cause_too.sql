begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/retrying.psql
\ir ../../helpers/tenants.psql
select plan(5);

-- More tenants than the sample has tasks.
select pg_temp.write_waiting('q', 1100, 'Refused');
update rdq.attempt set message = format('sync tenant shop%sx: connection refused', translate(left(task_id::text, 8), '0123456789', 'ghikmnpqrs'));
create temporary table chosen as select pg_temp.largest() as filter;

select is(pg_temp.causes(), 'Refused ~1100+0', 'an estimate is marked');
select is(cardinality(f.fingerprints), 1000, 'the sample has missed some') from chosen c, rdq.find_cause('q', c.filter ->> 'cause') f;
select is((select count(*) from rdq.failures f where f.cause = c.filter ->> 'cause'), 1100::bigint, 'rdq.failures has them all') from chosen c;
select is(r.done, 1100::bigint, 'and so has a redrive')
from chosen c, rdq.start_run('redrive', c.filter, '{"slow_start": false}', max_tasks => 2000) r;

select pg_temp.write_dead('r', 3);
create function pg_temp.plan_of(statement text) returns text
language plpgsql
as $$
declare
  plan json;
begin
  execute 'explain (analyze, format json) ' || statement into plan;
  return plan;
end
$$;
select is(
  jsonb_path_query_array(
    pg_temp.plan_of($$ select cause from rdq.failures where status = 'DEAD' $$)::jsonb,
    'strict $.** ? (@."Parent Relationship" like_regex "Plan$")."Actual Loops" ? (@ > 1)'
  ), '[]', 'the causes of a queue are looked up once, and not for a queue that has no such row');

select * from finish();
rollback;
