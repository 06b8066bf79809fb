-- A savepoint that writes takes a transaction number, and thousands in one transaction slow down replicas and every
-- snapshot. A row tells which one wrote it.
begin;
\ir ../../helpers/common.psql
select plan(1);

select rdq.create_queue('q');
select count(*)
from generate_series(1, 100) batch
cross join lateral rdq.submit_many('q', (
  select jsonb_agg(jsonb_build_object('handler', 'h', 'payload', 'x', 'dedupe_key', batch || side)) from unnest('{a,b}'::text[]) side
));
select is(array[count(*), count(distinct d.xmin::text)], '{200,2}', 'only the first has a number of its own') from rdq.dedupe d;

select * from finish();
rollback;
