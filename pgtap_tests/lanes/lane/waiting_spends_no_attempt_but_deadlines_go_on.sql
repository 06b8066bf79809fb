begin;
\ir ../../helpers/lanes.psql
select plan(2);

select rdq.alter_queue('q', '{"lane_max_running": 1}');
select pg_temp.put('a b'), pg_temp.start(), pg_temp.report('b1', '{"type": "http.429", "retry_after": 7200}'), rdq.pause_lane('q', 'c');
select rdq.submit('q', 'h', lane || 0, lane => lane, give_up_at => now() + interval '1 hour') from unnest('{a,b,c}'::text[]) lane;
select pg_temp.put('a b c'), pg_temp.start(), pg_temp.pass('1 hour'), pg_temp.start();
select rdq.tick();

select is(pg_temp.dead(), 'a0 DEADLINE, b0 DEADLINE, c0 DEADLINE', 'deadlines apply in full, open and paused lanes');
select pg_temp.report('a1'), rdq.resume_lane('q', 'b'), rdq.resume_lane('q', 'c');
select is(array_agg(attempt_no), '{1,1,1}', 'the other tasks have no history from waiting') from rdq.claim('{q}', 'w', 100);

select * from finish();
rollback;
