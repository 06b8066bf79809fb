begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/failing_queue.psql
select plan(9);

select pg_temp.die(1000);
select pg_temp.start_slowly() as id \gset
select pg_temp.work(9, 'KeyError');
select is(pg_temp.ticked(:'id'), 'RUNNING', 'nine tried tasks are too few');
select pg_temp.work(1, 'KeyError');
select is(pg_temp.ticked(:'id'), 'HALTED: 10 of 10 tried tasks failed again: KeyError, the same cause', 'ten halt it, before any has died');
select is(s.dead, 990::bigint, 'the others are untouched') from rdq.queue_stats s;

select rdq.cancel_run(:'id');
select rdq.start_run('cancel', '{"queue": "q"}');
select pg_temp.start_slowly() as id \gset
select pg_temp.work(6, null), pg_temp.work(2, 'Timeout'), pg_temp.work(2, 'Timeout', 'PERMANENT');
select is(pg_temp.ticked(:'id'), 'RUNNING', 'four of ten do not');
select pg_temp.work(2, 'Timeout');
select is(pg_temp.ticked(:'id'), 'HALTED: 6 of 12 tried tasks failed again: Timeout, another cause', 'half of them do, dead or failing');

select rdq.create_queue('ten');
select rdq.submit('ten', 'charge', 'x', error => '{"type": "KeyError", "class": "PERMANENT"}') from generate_series(1, 10);
select pg_temp.start_slowly(queue => 'ten') as id \gset
select is(pg_temp.ticked(:'id'), 'RUNNING', 'with everything sent, it is not done while it may halt');
select pg_temp.work(5, null, queue => 'ten');
select is(pg_temp.ticked(:'id'), 'RUNNING', 'nor when half have succeeded');
select pg_temp.work(1, null, queue => 'ten');
select is(pg_temp.ticked(:'id'), 'DONE', 'but with one more');

select rdq.create_queue('few');
select rdq.submit('few', 'charge', 'x', error => '{"type": "KeyError", "class": "PERMANENT"}') from generate_series(1, 9);
select is(pg_temp.ticked(pg_temp.start_slowly(queue => 'few')), 'DONE', 'fewer than ten can never halt it');

select * from finish();
rollback;
