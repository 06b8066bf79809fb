begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(9);

\set first '{"redelivered": false}'
\set again '{"redelivered": true}'
select is(pg_temp.take(array_fill(pg_temp.letter('a', :'first'), '{2}')), 'new DEAD, new DEAD', 'two first deliveries are two failures');
select is(pg_temp.take(array_fill(pg_temp.letter('a', :'again'), '{2}')), 'known, known', 'which a kill does not double');
select pg_temp.take('a', :'first') from generate_series(1, 28);
select is(count(*), 30::bigint, 'however many there are') from rdq.dead;
select pg_temp.out('b', 'b');
select is(pg_temp.take('b', :'again', 'b'), 'returned PENDING', 'once its task was sent, a redelivery is another failure');
select is(pg_temp.take('b', :'again', 'b'), 'known', 'once');

select pg_temp.ago('10 seconds') || '{"error": {"type": "Timeout"}}' as dated \gset
select pg_temp.take('c', :'dated'::jsonb || :'first', 'c');
select rdq.retry_now(pg_temp.id('c'));
select pg_temp.send();
select is(pg_temp.take('c', :'dated'::jsonb || :'again', 'c'), 'known', 'but not if its time shows that it is the stored failure');
select is(pg_temp.take('c again', pg_temp.marker('c', 2), 'c'), 'returned PENDING', 'so the trip stays open for its own comeback');
select is(pg_temp.take('c', :'dated'::jsonb || :'again', 'c'), 'known', 'and no second task is made afterwards');
select matches(pg_temp.take('c', pg_temp.ago('0') || :'again', 'c'), '^new', 'a later failure is kept');

select * from finish();
rollback;
