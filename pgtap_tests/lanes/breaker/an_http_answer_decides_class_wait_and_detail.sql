begin;
\ir ../../helpers/lanes.psql
select plan(6);

select rdq.alter_queue('q', '{"ladder": [60]}'), pg_temp.put('a b c d e'), pg_temp.start(), pg_temp.put('a b c d e');
select pg_temp.report('a1', '{"chains": [[{"status": 403, "headers": {"Retry-After": "600.0", "Set-Cookie": "secret"}}]]}');
select pg_temp.report('b1', '{"chains": [[{"status": 403, "headers": {"x-ratelimit-remaining": "9", "x-ratelimit-reset": "600"}}]]}');
select pg_temp.report('c1', '{"detail": 7, "chains": [[{"status": 500, "headers": {"retry-after": "7200"}}]]}');
select pg_temp.report('d1', '{"chains": [
  [{"status": 429, "headers": {"retry-after": "300"}, "body": "slow down"}], [{"status": 502, "headers": {"retry-after": "7200"}}]
]}');
select pg_temp.report('e1', jsonb_build_object('cause', 'zip', 'chains', jsonb_build_array(jsonb_build_array(
  jsonb_build_object('status', 422, 'body', E'\x1b' || repeat(chr(252), 300000))
))));

create temporary view failed as
select t.lane, t.next_attempt_at - a.finished_at as wait, a.error_class, a.detail from rdq.attempt a join rdq.tasks t on t.task_id = a.task_id;

select is(string_agg(error_class, ' ' order by lane), 'TRANSIENT PERMANENT AMBIGUOUS AMBIGUOUS PERMANENT', 'only a throttle makes a 403 transient')
from failed;
select is(pg_temp.start(), 'b2 c2 e2', 'and holds the lane, as a 429 does');
select is(array[pg_temp.breaker('a'), pg_temp.breaker('d')], '{OPEN 10,OPEN 5}', 'for as long as the throttle asks');
select is(string_agg(lane, ' ' order by lane), 'c d', 'the task waits as long as any answer asks') from failed where wait >= '2 hours';
select is(jsonb_object_agg(lane, detail), '{
  "a": {"status": 403, "headers": {"retry-after": "600.0"}}, "c": 7, "d": {"status": 502, "headers": {"retry-after": "7200"}}
}', 'the strictest answer is the detail, without other headers') from failed where lane in ('a', 'c', 'd');
select is(detail, jsonb_build_object(
  'status', 422, 'headers', '{}'::jsonb, 'body', '?' || repeat(chr(252), 2041) || E'\n[cut by rdq]', 'rdq_cause', 'zip'
), 'with 4 KiB of its body') from failed where lane = 'e';

select * from finish();
rollback;
