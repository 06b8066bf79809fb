begin;
\ir ../../helpers/lanes.psql
select plan(3);

select rdq.alter_queue(queue, '{"lane_order": "strict"}') from rdq.queues;
select pg_temp.put('a', 2), pg_temp.put('a', 1, 'r'), pg_temp.fail(pg_temp.start(), 'PERMANENT'), pg_temp.start();

select throws_ok($$ select rdq.redrive(pg_temp.id('a1'), to_queue => 'r') $$, 'RD004', null, 'the other lane has not waited for the task');
select rdq.redrive(pg_temp.id('a1'), to_queue => 'r', out_of_order => true);
select is(pg_temp.drain(), 'a2', 'the old lane goes on');
select is(pg_temp.drain(queue => 'r'), 'a1, a3', 'the task joins the lane of the same name');

select * from finish();
rollback;
