begin;
\ir ../../helpers/lanes.psql
select plan(6);

select rdq.create_queue('s'), rdq.create_queue('idle');
select rdq.submit(name, 'h', 'x') from unnest('{q,r,s}'::text[]) name, generate_series(1, 100);

-- The sizes of the queues' shares, largest first.
create function pg_temp.shares(queues text[], max_tasks integer, max_bytes integer default null) returns bigint[]
language sql
return array(select count(*) from rdq.claim_ahead(queues, 'w', max_tasks, max_bytes => max_bytes) c group by c.queue order by 1 desc);

select is(pg_temp.shares('{q,r,s}', 30), '{10,10,10}', 'each queue has the same share');
select is(pg_temp.shares('{q,idle,r}', 30), '{15,15}', 'an idle queue has none');
select is(pg_temp.shares('{q,q,r}', 10), '{5,5}', 'a queue that is named twice has one');
select is(pg_temp.shares(null, 30, max_bytes => 9), '{3,3,3}', 'they share the bytes too');
select is(sum(s), 10::numeric, 'shares that are rounded up stay within max_tasks') from unnest(pg_temp.shares(null, 10)) s;
select is(count(distinct c.queue), 3::bigint, 'claims of one task reach every queue')
from generate_series(1, 50) n
cross join lateral rdq.claim_ahead(null, 'w' || n, 1) c;

select * from finish();
rollback;
