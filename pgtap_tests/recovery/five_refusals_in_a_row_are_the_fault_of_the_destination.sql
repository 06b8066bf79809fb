begin;
\ir ../helpers/recovery.psql
select plan(15);

savepoint empty;
select pg_temp.down(401), pg_temp.lose('a', 4, 1), pg_temp.lose('b', 4, 1);
select is(pg_temp.recovering(), '', 'four are not enough, and other lanes do not count');
savepoint four;
select pg_temp.lose('a');
select is(pg_temp.recovering(), 'a RESTING 5', 'the fifth takes the others along');
select pg_temp.lose('a'), pg_temp.live('1 minute', 3);
select is(pg_temp.recovering(), 'a RESTING 6', 'later ones join, and a probe that is refused too stays');
select pg_temp.up(), pg_temp.lose('a'), pg_temp.down(401, 'a8'), pg_temp.lose('a'), pg_temp.live('6 minutes');
select is(pg_temp.dead(), 'a8 PERMANENT, b1 PERMANENT, b2 PERMANENT, b3 PERMANENT, b4 PERMANENT', 'but none after a success');

rollback to four;
select pg_temp.up(), pg_temp.lose('a'), pg_temp.down(401), pg_temp.lose('a', 4, 1);
select is(pg_temp.recovering(), '', 'a success between ends a streak');

rollback to empty;
select pg_temp.down(404, '[13579]$'), pg_temp.lose('_', 20), pg_temp.lose('_', 20);
select is(pg_temp.recovering(), '', 'so do the successes of the same report, also without a lane');
select pg_temp.down(404), pg_temp.lose('_', 5);
select matches(pg_temp.recovering(), '^RESTING 1?5$', 'five in one report are enough');

rollback to empty;
select rdq.alter_queue('q', '{"keep_succeeded": 0}'), pg_temp.down(404), pg_temp.lose('a', 9, 1);
select is(pg_temp.recovering(), '', 'where successes are not kept, rdq cannot know');

rollback to empty;
select pg_temp.down(), pg_temp.lose('a', 9), pg_temp.down(404), pg_temp.live('5 minutes', 2), pg_temp.up();
savepoint back;
select pg_temp.live('5 minutes', 2);
select is(pg_temp.letters(), 0::bigint, 'a probe that a proxy refuses during the outage is as it was');
rollback to back;
select pg_temp.down(404, 'a[12]'), pg_temp.live('6 minutes', 4);
select is(pg_temp.dead() || pg_temp.recovering(), 'a1 PERMANENT, a2 PERMANENT', 'but not a letter that is refused where others succeed');

rollback to empty;
select pg_temp.down(302), pg_temp.lose('a', 9, 1), pg_temp.down(405), pg_temp.lose('a', 9, 1);
select is(pg_temp.recovering(), '', 'redirects and a 405 start no outage');
rollback to empty;
select pg_temp.lose('a'), pg_temp.down(503), pg_temp.lose('a'), pg_temp.down(404), pg_temp.lose('a');
select is(pg_temp.recovering(), 'a RESTING 1', 'nor does one failure right after a success');
rollback to empty;
select pg_temp.down(503), pg_temp.lose('a', 5);
create function pg_temp.left_dead() returns text
language sql
begin atomic
  select pg_temp.down(s), pg_temp.lose('a') from unnest('{302,303,402,404,405}'::integer[]) s;
  select pg_temp.up(), pg_temp.live('6 minutes', 2);
  select string_agg(right(d.error_type, 3), ' ' order by d.error_type) from rdq.dead d;
end;
savepoint down;
select is(pg_temp.left_dead(), '303 402', 'during one they count at once');
rollback to down;
select rdq.alter_queue('q', '{"ambiguous_attempts": 1}');
select is(pg_temp.left_dead(), '302 303 402', 'but no redirect where a call must not be repeated');
rollback to empty;
select rdq.alter_queue('q', '{"breaker": {"sample": 5}, "lane_max_running": 5}'), pg_temp.down(), pg_temp.lose('a', 30), pg_temp.down(302);
select is(pg_temp.live('1 hour', 2), 2, 'a maintenance page closes no breaker');

select * from finish();
rollback;
