begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(5);

\set first '{"redelivered": false}'
\set again '{"redelivered": true}'
select is(pg_temp.take(array_fill(pg_temp.letter('a', :'first'), '{2}')), 'new DEAD, new DEAD', 'two first deliveries are two failures');
select is(pg_temp.take(array_fill(pg_temp.letter('a', :'again'), '{2}')), 'known, known', 'which a kill does not double');
select pg_temp.take('a', :'first') from generate_series(1, 28);
select is(count(*), 30::bigint, 'however many there are') from rdq.dead;
select pg_temp.out('b', 'b');
select is(pg_temp.take('b', :'again', 'b'), 'returned PENDING', 'once its task was sent, a redelivery is another failure');
select is(pg_temp.take('b', :'again', 'b'), 'known', 'once');

select * from finish();
rollback;
