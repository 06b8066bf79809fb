begin isolation level read committed;  -- at a higher level, a lane is looked at again at once
\ir ../../helpers/lanes.psql
select plan(4);

select rdq.alter_queue('q', '{"lane_max_running": 1, "breaker": {"sample": 1}}');
select rdq.alter_queue('r', '{"lane_order": "strict", "lane_per_second": 0.001}');
select pg_temp.put('a'), pg_temp.fail(pg_temp.start()), rdq.cancel(pg_temp.id('a1'));
select pg_temp.put('b c', 2), rdq.pause_lane('q', 'c'), pg_temp.drain(), rdq.resume_lane('q', 'c'), pg_temp.drain();
select pg_temp.put('d', 1, 'r'), pg_temp.drain(queue => 'r');
select pg_temp.pass('2 hours'), pg_temp.start(), pg_temp.start(queue => 'r');

select is_empty('select * from rdq.turn', 'no turn');
select is_empty('select * from rdq.gate', 'no gate, not even of a rate or of a breaker that had opened');
select is_empty('select * from rdq.lane', 'no settings');
select is_empty('select * from rdq.lanes', 'nothing to show');

select * from finish();
rollback;
