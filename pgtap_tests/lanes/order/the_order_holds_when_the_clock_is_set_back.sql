begin;
\ir ../../helpers/lanes.psql
select plan(1);

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select pg_temp.put('a b'), pg_temp.start(), pg_temp.fail('b1', 'PERMANENT'), pg_temp.put('c');
-- Numbers come from the clock. Now a running, a dead and a waiting task have those of an hour from now.
update rdq.task set seq = seq + 3600e6;
update rdq.lease set seq = seq + 3600e6;
update rdq.dead set seq = seq + 3600e6;
update rdq.due set seq = seq + 3600e6;
select pg_temp.put('a b c'), pg_temp.fail('a1');
select rdq.redrive(pg_temp.id('b1'));
select pg_temp.pass('1 day');

select is(pg_temp.drain(), 'a1 b1 c1, a2 b2 c2', 'new tasks come after each of them');

select * from finish();
rollback;
