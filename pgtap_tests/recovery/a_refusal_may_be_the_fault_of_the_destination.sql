begin;
\ir ../helpers/recovery.psql
select plan(16);

-- The statuses of the letters that stay dead, after one task has got each of them and the partner has come back.
create function pg_temp.left_dead(statuses integer[] default '{302,303,400,401,402,403,404,405,409,422}') returns text
language sql
begin atomic
  select pg_temp.down(s), pg_temp.lose('a') from unnest(statuses) s;
  select pg_temp.up(), pg_temp.live('6 minutes', 2);
  select coalesce(string_agg(right(d.error_type, 3), ' ' order by d.error_type), '') from rdq.dead d;
end;

savepoint empty;
select pg_temp.down(503), pg_temp.lose('a', 5);
savepoint down;
select is(pg_temp.left_dead(), '303 400 402 409 422', 'during an outage every refusal counts, but no 400 that is a first answer');
rollback to down;
select rdq.alter_queue('q', '{"ambiguous_attempts": 1}');
select is(pg_temp.left_dead('{302,404,405}'), '302', 'nor a redirect where a call must not be repeated');

rollback to empty;
select pg_temp.down(401, 'a2'), pg_temp.down(403, 'b2'), pg_temp.down(405, 'c2'), pg_temp.lose('a b c', 3);
select is(pg_temp.recovering(), 'a RESTING 1, b RESTING 1, c RESTING 1', 'a 401, 403 or 405 counts at once, even among successes');
select pg_temp.live('1 minute', 3);
select is(pg_temp.recovering(), 'a RESTING 1, b RESTING 1, c RESTING 1', 'and a probe that is refused too stays');

rollback to empty;
select rdq.submit('q', 'h', 'x', lane => s::text, error => jsonb_build_object('chains', array[array[jsonb_build_object('status', s, 'body', '')]]))
from unnest('{302,400,401,403,404,405}'::integer[]) s, generate_series(1, 5);
select pg_temp.tick();
select is(pg_temp.recovering(), '401 RESTING 5, 403 RESTING 5, 405 RESTING 5', 'only these three count if a guard has submitted them');

rollback to empty;
select pg_temp.down(), pg_temp.lose('a', 9), pg_temp.down(404), pg_temp.live('5 minutes', 2), pg_temp.down(400), pg_temp.live('5 minutes', 2);
select pg_temp.up();
savepoint back;
select pg_temp.live('5 minutes', 2);
select is(pg_temp.letters(), 0::bigint, 'a probe that gets a 404 or a 400 during the outage is as it was');
rollback to back;
select pg_temp.down(404, 'a1'), pg_temp.down(400, 'a2'), pg_temp.down(422, 'a3'), pg_temp.live('6 minutes', 4);
select is(pg_temp.dead(), 'a1 EXHAUSTED, a2 EXHAUSTED, a3 PERMANENT', 'and so it is where others succeed; only a final answer ends it');
select ok(pg_temp.live('2 hours', 37) between 2 * 6 and 2 * 9, 'but there the two are tried like bugs, and not hourly');
select is(pg_temp.recovering(), '', 'until it is given up');

rollback to empty;
select rdq.alter_queue('q', '{"max_attempts": 2}'), pg_temp.down(503), pg_temp.lose('a b');
select pg_temp.up(), pg_temp.down(400, 'a1'), pg_temp.down(404, 'b1'), pg_temp.pass('1 day'), pg_temp.lose('a b');
select is(pg_temp.recovering(), 'a RESTING 1, b RESTING 1', 'a 400 or 404 to an ordinary retry counts at once');

rollback to empty;
select pg_temp.down(400), pg_temp.lose('a');
select rdq.redrive(pg_temp.id('a1'));
select pg_temp.work(), pg_temp.tick();
select is(pg_temp.recovering(), '', 'but not a 400 to the redrive of a bad request');
select rdq.redrive(pg_temp.id('a1'));
select pg_temp.down(), pg_temp.work(), pg_temp.down(400), pg_temp.live('6 minutes', 2);
select is(pg_temp.dead() || pg_temp.recovering(), 'a1 PERMANENT', 'even if an outage came between');

rollback to empty;
select rdq.alter_queue('q', '{"breaker": {"sample": 5}, "lane_max_running": 5}'), pg_temp.down(), pg_temp.lose('a', 30), pg_temp.down(302);
select is(pg_temp.live('1 hour', 2), 2, 'a maintenance page closes no breaker');

rollback to empty;
select rdq.alter_queue('q', '{"lane_order": "strict"}'), pg_temp.down(), pg_temp.lose('a', 3), pg_temp.live('20 seconds');
savepoint strict;
select pg_temp.down(401);
select is(pg_temp.live('316 seconds', 6), 6, 'the head of a strict lane that is down is probed after each pause');
rollback to strict;
select pg_temp.down(400);
select is(pg_temp.live('316 seconds', 6), 2, 'but less often after a 400, which may be its own');

rollback to empty;
select rdq.alter_queue('q', '{"lane_order": "strict", "breaker": {"sample": 5}}'), pg_temp.down(), pg_temp.lose('a', 3);
select pg_temp.live('316 seconds', 8), pg_temp.up(), pg_temp.live('11 minutes', 3);
select is(pg_temp.letters(), 0::bigint, 'an open breaker does not keep the head of a strict lane from being probed');

select * from finish();
rollback;
