begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(7);

select pg_temp.take(array[pg_temp.letter('a'), pg_temp.letter('b')]);
select rdq.redrive(t.id) from rdq.task t;
select is(pg_temp.send(), 2, 'two equal messages are out');
select is(pg_temp.take('backlog', pg_temp.ago('1 hour')), 'new DEAD', 'one that failed before they left is a third');
create temporary table batch as
select array[pg_temp.letter('x', pg_temp.ago('0')), pg_temp.letter('y', pg_temp.ago('1 second')), pg_temp.letter('a2', pg_temp.marker('a', 2))] as letters;
select is(pg_temp.take(letters), 'returned PENDING, new DEAD, returned PENDING', 'each letter closes one trip or makes one task') from batch;
select pg_temp.pass('61 seconds');
select is(pg_temp.send(), 2, 'both are out again');
select is(pg_temp.take(letters), 'known, known, known', 'the same batch closes no other trip') from batch;
select is(pg_temp.take('b2', pg_temp.marker('b', 2)), 'new DEAD', 'a marked letter is kept if an equal one has closed its trip');
select pg_temp.pass('6 minutes');
select pg_temp.settle();
select pg_temp.take('c', pg_temp.marker('nobody', 1));
select rdq.redrive(pg_temp.id('c'));
select pg_temp.send(confirm => false);
select is(pg_temp.take(array(select pg_temp.letter('z' || n) from generate_series(1, 4) n)), 'returned PENDING, late DEAD, late DEAD, new DEAD',
  'open trips come first, confirmed or not, and then presumed successes');

select * from finish();
rollback;
