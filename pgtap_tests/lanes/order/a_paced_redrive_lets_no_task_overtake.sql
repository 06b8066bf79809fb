begin;
\ir ../../helpers/lanes.psql
select plan(3);

-- A redrive sends in the order of deaths, which is the wrong one here.
select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}');
select pg_temp.put('a', 3), rdq.cancel(pg_temp.id('a3')), rdq.cancel(pg_temp.id('a2')), rdq.cancel(pg_temp.id('a1'));

select run_id from rdq.start_run('redrive', '{"queue": "q", "dead_reason": "CANCELLED"}', '{"per_second": 0.01, "slow_start": false}') \gset
select pg_temp.start(), pg_temp.pass('100 s');
select rdq.tick();
select is(pg_temp.start(), '', 'the tasks that were sent wait for the first');
select is(held_up_by, '{"dead_head": 2}', 'they are not parked again, and the redrive says what holds them up')
from rdq.run_status(:'run_id');
select pg_temp.pass('100 s');
select rdq.tick();
select is(pg_temp.drain(), 'a1, a2, a3', 'then all run in order');

select * from finish();
rollback;
