begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/brokers.psql
select plan(4);

select pg_temp.take('a', pg_temp.ago('1 day'));
-- An intake gives no key, but an imported envelope may have one.
update rdq.task set dedupe_key = 'k';
select rdq.redrive(pg_temp.id('a'));
select pg_temp.send();
select is(rdq.withdraw('billing', 'k')::text, '(0,1)', 'a message at its broker counts as running');
savepoint sent;

select pg_temp.take('back', pg_temp.marker('a', 2) || '{"error": {"type": "Timeout"}}');
select is((select dead_reason from rdq.tasks), 'CANCELLED', 'it is cancelled when it comes back');

rollback to sent;
select pg_temp.pass('6 minutes');
select is(pg_temp.settle(), 1::bigint, 'or is presumed to have succeeded');
select rdq.tick();
select rdq.settle_task(pg_temp.id('a'), false);
select is((select dead_reason from rdq.tasks), 'CANCELLED', 'and is cancelled if that is taken back');

select * from finish();
rollback;
