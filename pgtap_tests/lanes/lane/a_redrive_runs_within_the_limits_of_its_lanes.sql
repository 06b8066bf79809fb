begin;
\ir ../../helpers/lanes.psql
select plan(5);

select pg_temp.put('a b', 3), pg_temp.fail(pg_temp.start(), 'PERMANENT');
select rdq.alter_queue('q', '{"lane_max_running": 2}');
select is(rdq.redrive_lane('q', 'a'), 3::bigint, 'redrive_lane sends the dead letters of one lane');
select matches(pg_temp.drain(), '^a. a., a.$', 'they run two at a time');

select rdq.redrive_where('q');
select is(held_up_by, null, 'nothing holds up a bulk redrive that only waits for workers') from rdq.redrives;
select pg_temp.start();
select is(held_up_by, '{"max_running": 1}', 'it says how many tasks a full lane holds up') from rdq.redrives;
select rdq.pause_lane('q', 'b');
select is(held_up_by, '{"paused": 1}', 'or a paused one') from rdq.redrives;

select * from finish();
rollback;
