begin;
\ir ../../helpers/lanes.psql
select plan(5);

select pg_temp.put('a b', 3), pg_temp.fail(pg_temp.start(), 'PERMANENT');
select rdq.alter_queue('q', '{"lane_max_running": 2}');
select is(r.done, 3::bigint, 'a redrive by lane sends the dead letters of one lane')
from rdq.start_run('redrive', '{"queue": "q", "lane": "a"}', '{"slow_start": false}') r;
select matches(pg_temp.drain(), '^a. a., a.$', 'they run two at a time');

select run_id from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}') \gset
select is(held_up_by, null, 'nothing holds up a bulk redrive that only waits for workers') from rdq.run_status(:'run_id');
select pg_temp.start();
select is(held_up_by, '{"max_running": 1}', 'it says how many tasks a full lane holds up') from rdq.run_status(:'run_id');
select rdq.pause_lane('q', 'b');
select is(held_up_by, '{"paused": 1}', 'or a paused one') from rdq.run_status(:'run_id');

select * from finish();
rollback;
