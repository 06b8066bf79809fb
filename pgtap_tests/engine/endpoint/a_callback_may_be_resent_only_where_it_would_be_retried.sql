begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/attempts.psql
\ir ../../helpers/roles.psql
select plan(24);

-- Asks about a task after some earlier attempts, then fails it as AMBIGUOUS: 'true PENDING'.
create function pg_temp.asked(
  settings jsonb, earlier text[] default '{}', own_attempts integer default null, deadline interval default null
) returns text
language plpgsql
as $$
declare
  queue constant text := 'q' || (select count(*) from rdq.queue);
  step text;
  held record;
begin
  perform rdq.create_queue(queue, settings), rdq.set_endpoint(queue, 'h', 'https://shop.example', '30 seconds');
  perform rdq.submit(queue, 'h', 'x', max_attempts => own_attempts, give_up_at => clock_timestamp() + deadline);
  foreach step in array earlier loop
    if step = 'RELEASED' then
      perform rdq.release(array[c.task_id], array[c.claim_token]) from pg_temp.claim_one(queue) c;
    else
      perform pg_temp.fail_one(queue, step);
    end if;
    perform pg_temp.pass('1 day');
  end loop;
  select c.*, rdq.may_resend(c.task_id, c.claim_token) into held from rdq.claim(array[queue], 'w') c;
  return held.may_resend || ' ' || (rdq.fail(held.task_id, held.claim_token, 'E', error_class => 'AMBIGUOUS')).status;
end
$$;

select is(pg_temp.asked('{}'), 'true PENDING', 'by default it may, and the statement of the claim can ask');
select is(pg_temp.asked('{"max_attempts": 1}'), 'false DEAD', 'not in its only attempt');
select is(pg_temp.asked('{}', own_attempts => 1), 'false DEAD', 'also by the task''s own limit');
select is(pg_temp.asked('{"max_attempts": 1}', own_attempts => 2), 'true PENDING', 'which overrides the queue''s');
select is(pg_temp.asked('{"max_attempts": 3}', '{TRANSIENT}'), 'true PENDING', 'in the last attempt but one');
select is(pg_temp.asked('{"max_attempts": 3}', '{TRANSIENT,TRANSIENT}'), 'false DEAD', 'and not in the last');
select is(pg_temp.asked('{"max_attempts": 2}', '{RELEASED}'), 'true PENDING', 'a release is free');
select is(pg_temp.asked('{"max_attempts": 2, "max_releases": 1}', '{RELEASED,RELEASED}'), 'false DEAD', 'up to a limit');
select is(pg_temp.asked('{"ambiguous_attempts": 1}'), 'false DEAD', 'not where doubt forbids a repeat');
select is(pg_temp.asked('{"ambiguous_attempts": 2}', '{TRANSIENT}'), 'true PENDING', 'a transient failure is no doubt');
select is(pg_temp.asked('{"ambiguous_attempts": 2}', '{AMBIGUOUS}'), 'false DEAD', 'but an ambiguous one is');
select is(pg_temp.asked('{"vanish_limit": 1}'), 'false PENDING', 'not where a crash forbids a repeat');
\set minute '{"ladder": ["1 minute"], "jitter": 0.5}'
select is(pg_temp.asked(:'minute', deadline => '125 seconds'), 'true PENDING', 'timeout and backoff fit the deadline');
select is(pg_temp.asked(:'minute', deadline => '115 seconds'), 'false PENDING', 'or might not');

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'x', dedupe_key => 'k');
select task_id, claim_token from pg_temp.claim_one('q') \gset
select format('select rdq.may_resend(%L, %L) is true', :'task_id', :'claim_token') as question \gset
select is(rdq.may_resend(:'task_id', gen_random_uuid()), null, 'only the holder is told');
select pg_temp.create_role('worker', '{other}');
select is(pg_temp.as_role('rdq_test_worker', :'question')::boolean, false, 'and no worker of another queue');

savepoint held;
select rdq.withdraw('q', 'k');
select is(rdq.may_resend(:'task_id', :'claim_token'), false, 'not once it is withdrawn');
rollback to held;
select pg_temp.pass('1 day');
select is(rdq.may_resend(:'task_id', :'claim_token'), false, 'nor after its lease');
rollback to held;
insert into rdq.redriven (task_id, life, redrive_id, recovery_id) values (:'task_id', 0, :'task_id', :'task_id');
update rdq.lease set attempt_no = 2;
select is(rdq.may_resend(:'task_id', :'claim_token'), false, 'nor in an extra attempt, whatever its budget');
rollback to held;

select rdq.fail(:'task_id', :'claim_token', 'http.503', error_class => 'TRANSIENT',
  detail => '{"status": 503, "headers": {"retry-after": "1"}, "resent": true}');
select is(rdq.complete_resent(:'task_id', :'claim_token'), false, 'a late success is stale');
select pg_temp.pass('1 day');
select claim_token from pg_temp.claim_one('q') \gset
select ok(r.in_doubt, 'any answer to a second request leaves doubt') from rdq.redelivery(:'task_id', :'claim_token') r;
select ok(rdq.complete_resent(:'task_id', :'claim_token'), 'the holder''s success counts');
select is(h.detail, '{"resent": true}', 'and is marked') from rdq.history(:'task_id') h where h.outcome = 'SUCCEEDED';
select is(h.detail ->> 'status', '503', 'while other attempts stay') from rdq.history(:'task_id', before => 2) h;

select * from finish();
rollback;
