begin;
\ir ../../helpers/lanes.psql
select plan(11);

-- Each cause, with the minutes until it ends and its detail.
create function pg_temp.why(name text) returns text
language sql
return (
  select string_agg(concat_ws(' ', cause, pg_temp.minutes(until), nullif(detail - '{lane,head_task_id}'::text[], '{}')), ', ')
  from rdq.why_waiting(pg_temp.id(name))
);

select pg_temp.put('a', 2), pg_temp.start(1), pg_temp.put('_');
select is(pg_temp.why('a1'), null, 'a running task does not wait');
select is(pg_temp.why('a2'), 'ready', 'a task waits for a worker');
select rdq.alter_queue('q', '{"max_running": 1}');
select is(pg_temp.why('_1'), 'queue_max_running {"max_running": 1}', 'for room in its queue');
select rdq.alter_queue('q', '{"max_running": null, "lane_max_running": 1}');
select is(pg_temp.why('a2'), 'max_running {"running": 1, "max_running": 1}', 'for room in its lane');
select pg_temp.report('a1', '{"type": "http.429", "retry_after": 300}');
select is(pg_temp.why('a2'), 'breaker 5 {"state": "retry_after", "breaker": "OPEN"}', 'for a breaker');
select rdq.resume_lane('q', 'a'), rdq.alter_queue('q', '{"lane_order": "strict"}');
select is(pg_temp.why('a1'), 'backoff 1440', 'for its retry');
select is(pg_temp.why('a2'), 'order 1440', 'for the retry of the task before it');
select rdq.cancel(pg_temp.id('a1'));
select is(pg_temp.why('a2'), 'dead_head', 'for a dead letter');
select is(detail, jsonb_build_object('lane', 'a', 'head_task_id', pg_temp.id('a1')), 'which it names') from rdq.why_waiting(pg_temp.id('a2'));
select rdq.set_lane('q', 'b', '{"per_second": 0.001}'), pg_temp.put('b', 2), pg_temp.drain();
select is(pg_temp.why('b2'), 'rate 17 {"burst": 1, "per_second": 0.001}', 'for its rate');
select rdq.submit('q', 'h', 'c1', lane => 'c', run_at => now() + interval '1 hour');
select rdq.pause_lane('q', 'c', 'unpaid', now() + interval '5 minutes'), rdq.pause_queue('q', 'deploy');
select is(pg_temp.why('c1'), 'queue_paused {"reason": "deploy"}, paused 5 {"reason": "unpaid"}, scheduled 60', 'or for several things');

select * from finish();
rollback;
