begin;
\ir ../../helpers/lanes.psql
select plan(5);

select rdq.alter_queue('q', '{"ladder": ["1 minute"], "breaker": {"sample": 4, "cooldown": "5 minutes"}}');
select pg_temp.put('a', 150), pg_temp.fail(pg_temp.start(150)), pg_temp.pass('2 minutes');
select pg_temp.put('a', 3), pg_temp.pass('4 minutes');

select is(pg_temp.start(), 'a151', 'the probe passes over any number of older retries');
select pg_temp.report('a151');
select is(pg_temp.start(), 'a152 a153', 'so does the ramp');
select pg_temp.fail('a152 a153');
select is(pg_temp.breaker(), 'OPEN 10', 'if fresh tasks fail, the dependency is down');
select pg_temp.pass('11 minutes');
select pg_temp.start() as probe \gset
select isnt(:'probe'::text, '', 'if all have failed, one of them is the probe');

select rdq.alter_queue('r', '{"ladder": ["1 minute"], "lane_order": "strict", "breaker": {"sample": 1, "cooldown": "5 minutes"}}');
select pg_temp.put('s', 2, 'r'), pg_temp.fail(pg_temp.start(queue => 'r')), pg_temp.pass('6 minutes');
select is(pg_temp.start(queue => 'r'), 's1', 'a strict lane probes with its head');

select * from finish();
rollback;
