begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(9);

select pg_temp.out(n, convert_to(n, 'UTF8')) from unnest('{read,dropped,unknown,waiting}'::text[]) n;
select rdq.sent_to(array[l.task_id], array[l.claim_token], '{orders}', array['{"awaits": "a commit"}'::jsonb]) from rdq.lease l;
select pg_temp.pass('1 hour');
select is(pg_temp.settle() + rdq.settle_read('billing', 'orders', clock_timestamp()), 0::bigint, 'time alone settles nothing');
select rdq.source_seen('billing', 'kafka', true, '5 minutes', '1 hour');
select matches(string_agg(d.finding, ''), 'it waits for a commit', 'the doctor says what is awaited') from rdq.doctor() d;
select rdq.sighted(
  'billing', array(select pg_temp.id(n) from unnest('{read,dropped,unknown,waiting}'::text[]) n), '{2,2,2,1}', '{t,f,t,f}', '{t,f,f,f}'
);
select is(string_agg(t.last_error_type || ' ' || t.status, ', ' order by t.last_error_type), 'Dropped PENDING, Unaccounted DEAD',
  'a dropped message is retried, and one that may have been read is kept')
from rdq.tasks t where t.status <> 'IN_FLIGHT';
select is(rdq.settle_read('billing', 'orders', clock_timestamp()), 0::bigint, 'the window of the one that was read has only begun');
select is(array_agg(u.task_id), array[pg_temp.id('waiting')], 'news of another attempt changes nothing') from rdq.unread('billing', 'orders') u;
select pg_temp.pass('6 minutes');
select is(rdq.settle_read('billing', 'orders', clock_timestamp()), 1::bigint, 'then it ends');
select is(rdq.settle_task(pg_temp.id('waiting'), false), 'DEAD', 'an operator can end a trip');
select throws_ok($$ select rdq.settle_task(pg_temp.id('waiting'), true) $$, 'RD004', null, 'but only an open one');
select throws_ok($$ select rdq.sighted('billing', '{}', '{1}', '{}', '{}') $$, 'RD002', null, 'the arrays must fit');

select * from finish();
rollback;
