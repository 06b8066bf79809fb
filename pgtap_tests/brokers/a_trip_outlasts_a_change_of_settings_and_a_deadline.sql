begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(5);

select pg_temp.out('a', 'a', confirm => false);
select rdq.origins(array[l.task_id], array[l.claim_token], array['{"consumer": "other", "likeness": "key"}'::jsonb]) from rdq.lease l;
select rdq.origins(array[l.task_id], array[l.claim_token]) from rdq.lease l;
select is(pg_temp.take('a2', pg_temp.marker('a', 2) || '{"consumer": "other"}', 'a'), 'returned PENDING',
  'the intake can expect another consumer than the first');
select rdq.cancel(pg_temp.id('a'));

select rdq.alter_queue('billing', '{"give_up_after": "1 hour"}');
select pg_temp.out('b', 'b'), pg_temp.out('c', 'c');
select pg_temp.pass('2 hours');
select rdq.tick();
select is(count(*), 2::bigint, 'a deadline does not end a trip') from rdq.lease l where l.give_up_at < now();
select is(pg_temp.take('b1', pg_temp.marker('b', 2), 'b'), 'returned DEAD', 'but no other follows it');

select rdq.source_seen('billing', 'kafka', false, '5 minutes', '1 hour');
select rdq.tick();
select is(pg_temp.status_of(pg_temp.id('c')), 'IN_FLIGHT', 'a source that no longer returns gives no sent task to a runner');
select is(pg_temp.settle(), 1::bigint, 'and its trips can still be settled');

select * from finish();
rollback;
