begin;
\ir ../../helpers/lanes.psql
select plan(2);

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select pg_temp.put('a', 3), pg_temp.fail(pg_temp.start(), 'PERMANENT');
select rdq.alter_queue('q', '{"lane_on_dead": "skip"}');
select pg_temp.report(pg_temp.start());
select rdq.alter_queue('q', '{"lane_on_dead": "block"}');

select is(pg_temp.drain(), 'a3', 'the lane goes on when the queue returns to "block"');
select throws_ok($$ select rdq.redrive(pg_temp.id('a1')) $$, 'RD004', null, 'and a redrive would be out of order');

select * from finish();
rollback;
