begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/retrying.psql
select plan(17);

select rdq.alter_queue('q', '{"lane_order": "strict", "max_attempts": 2, "give_up_after": "5 days"}');
select pg_temp.put('a', 2), pg_temp.put('b');
select pg_temp.fail(pg_temp.start());
select is(pg_temp.start(), '', 'the heads wait for their retries');

create temporary table before as select d.* from rdq.due d;
select is(r.held_by is null and r.next_attempt_at <= clock_timestamp(), true, 'a task is due now')
from rdq.retry_now(pg_temp.id('a1'), 'fixed') r;
select set_eq(
  $$ select to_jsonb(d) - 'due_at' from rdq.due d $$, $$ select to_jsonb(b) - 'due_at' from before b $$,
  'deadline, life and place in the lane stay');
select is(
  concat_ws(' ', a.queue, a.task_id = pg_temp.id('a1'), a.reason, pg_temp.minutes((a.before ->> 'next_attempt_at')::timestamptz)),
  'q t fixed 1440', 'the audit has the time that it would have waited for')
from rdq.audit_log a where a.action = 'retry_now';

select pg_temp.stored() as stored \gset
select count(*) from rdq.retry_now(pg_temp.id('a1'));
select is(pg_temp.stored(), :'stored', 'a task that is due stays as it is');
select alike((pg_temp.error_of($$ select rdq.retry_now(pg_temp.id('a2')) $$)).message, '% is PENDING, but has not failed; nothing was changed',
  'one that has not failed is refused');
select is((pg_temp.error_of($$ select rdq.retry_now(gen_random_uuid()) $$)).code, 'RD003', 'so is an unknown one');

select is(pg_temp.start(), 'a1', 'its lane has a turn, and keeps its order');
select is((pg_temp.error_of($$ select rdq.retry_now(pg_temp.id('a1')) $$)).code, 'RD004', 'a running task is refused');
select pg_temp.fail('a1');
select is(pg_temp.dead(), 'a1 EXHAUSTED', 'the budget was not reset');
select alike((pg_temp.error_of($$ select rdq.retry_now(pg_temp.id('a1')) $$)).message, '% is DEAD; %', 'a dead letter is refused');

select rdq.pause_lane('q', 'b');
select is(r.held_by, 'paused', 'it says that a pause holds the task') from rdq.retry_now(pg_temp.id('b1')) r;
select is(pg_temp.start(), '', 'and that holds');
select rdq.resume_lane('q', 'b');
select is(pg_temp.start(), 'b1', 'until it ends');

-- The low water is as high as it can be.
select pg_temp.put('_', queue => 'r'), pg_temp.put('c', queue => 'r');
select pg_temp.fail(pg_temp.start(queue => 'r'));
select pg_temp.start(queue => 'r');
insert into rdq.low_water (queue, due_from, expires_from, laned_from, turns_from, looked_at, bottom_at, running)
select 'r', m.at, m.at, m.at, m.at, m.at, m.at, '{}' from (select clock_timestamp() - interval '1 second' as at) m;
select is(r.done, 2::bigint, 'a redrive makes tasks due from now') from rdq.start_run('redrive', '{"queue": "r"}') r;
select is(pg_temp.start(queue => 'r'), 'c1 _1', 'so claims find the tasks above the low water');
select is_empty($$ select from rdq.doctor(deep => true) d where d.severity = 'error' $$, 'nothing is lost');

select * from finish();
rollback;
