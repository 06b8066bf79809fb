begin;
\ir ../../helpers/lanes.psql
select plan(2);

select pg_temp.put('a', 5), pg_temp.start(3), pg_temp.fail('a1', 'PERMANENT'), pg_temp.fail('a2'), pg_temp.pass('1 day');
select rdq.alter_queue('q', '{"lane_order": "strict"}');
select is(pg_temp.start(), '', 'a lane waits for the tasks that are running');
select pg_temp.report('a3');
select is(pg_temp.drain(), 'a2, a4, a5', 'it goes on in the order of the submits, and earlier deaths do not block it');

select * from finish();
rollback;
