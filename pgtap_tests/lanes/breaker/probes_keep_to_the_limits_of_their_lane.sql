begin;
\ir ../../helpers/lanes.psql
select plan(1);

select rdq.alter_queue('q', '{"breaker": {"sample": 1, "probes": 3}}');
select rdq.set_lane('q', 'b', '{"max_running": 2}'), rdq.set_lane('q', 'c', '{"per_second": 0.01}');
select pg_temp.put('a b c d'), pg_temp.fail(pg_temp.start()), pg_temp.put('a b c d', 5), rdq.pause_lane('q', 'd'), pg_temp.pass('5 minutes');

select is(pg_temp.start(), 'a2 a3 a4 b2 b3 c2', 'three probes start, unless the lane is limited or paused');

select * from finish();
rollback;
