-- Each savepoint that writes takes a transaction number, and thousands in one transaction slow down replicas and every
-- snapshot. A row tells which one wrote it.
begin;
\ir ../../helpers/common.psql
select plan(2);

select rdq.create_queue('q');
select pg_temp.write_dead('q', 1200);
update rdq.task set dedupe_key = id::text;
select is(r.done, 1200::bigint, 'all are sent')
from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}', max_tasks => 10000) r;
select is(array[count(distinct d.xmin::text), count(*)], '{1,1200}', 'and their keys needed no savepoint') from rdq.dedupe d;

select * from finish();
rollback;
