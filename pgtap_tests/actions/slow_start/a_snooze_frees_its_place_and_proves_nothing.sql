begin isolation level read committed;
\ir ../../helpers/common.psql
\ir ../../helpers/canary.psql
select plan(20);

-- Lets up to so many due tasks snooze and ticks. Returns how many the run has sent by then.
create function pg_temp.sent_after_snoozes(tasks integer) returns bigint
language sql
begin atomic
  select rdq.snooze(c.task_id, c.claim_token, '10 minutes') from rdq.claim('{q}', 'tester', tasks) c where tasks > 0;
  select rdq.tick();
  select r.done from rdq.runs r;
end;

select pg_temp.die(60);
savepoint dead;
select pg_temp.die(60);
select pg_temp.start_slowly() as run \gset
select is(
  array(select pg_temp.sent_after_snoozes(10) from generate_series(1, 11)), '{20,30,40,50,60,70,80,90,100,100,100}',
  'each snooze lets one other task go, until a hundred are out'
);
select alike(state_reason, '%to succeed; 100 of them snooze, and the next is due at % UTC', 'the run says so')
from rdq.run_status(:'run');
select clock.skip('10 minutes'), pg_temp.work(120, 'E');
select alike(pg_temp.ticked(:'run'), 'HALTED: 100 of 100 tried%', 'so a bug behind a snooze does not meet all');

rollback to dead;
select pg_temp.start_slowly() as run \gset
savepoint started;
select pg_temp.sent_after_snoozes(4);
select is(pg_temp.sent_after_snoozes(0), 14::bigint, 'a place is freed once');
select rdq.pause_run(:'run'), rdq.resume_run(:'run'), pg_temp.sent_after_snoozes(10);
select is(pg_temp.sent_after_snoozes(0), 24::bigint, 'and not in a later round, which tries ten others');
select pg_temp.work(10, 'E');
select alike(pg_temp.ticked(:'run'), 'HALTED: 10 of 10 tried%', 'snoozes do not dilute failures');
select is(reverted, 24::bigint, 'a revert takes them back') from rdq.revert_run(:'run');

rollback to started;
select pg_temp.work(10, 'E'), clock.skip('10 minutes'), pg_temp.sent_after_snoozes(10);
select alike(pg_temp.ticked(:'run'), 'HALTED: 10 of 10 tried%', 'nor hide them');
select rdq.resume_run(:'run');
select rdq.tick(), pg_temp.work(60, null) from generate_series(1, 6);
select is(succeeded, 50::bigint, 'a resume ends no snooze, although a failure came before it') from rdq.runs;

rollback to started;
select pg_temp.sent_after_snoozes(10);
select pg_temp.work(60, null), rdq.tick() from generate_series(1, 7);
select is((state, succeeded)::text, '(DONE,50)', 'ten snoozes hold up no other task') from rdq.runs;

rollback to dead;
select run_id as run
from rdq.start_run('redrive', jsonb_build_object('task_ids', array(select task_id from rdq.dead limit 10))) \gset
select clock.skip('2 hours'), pg_temp.sent_after_snoozes(10);
select is(pg_temp.ticked(:'run'), 'RUNNING', 'a run that has sent all is not done while it may halt');
select clock.skip('10 minutes'), pg_temp.work(10, 'E');
select alike(pg_temp.ticked(:'run'), 'HALTED%', 'however late the failures come');

rollback to dead;
select redrive_id as run from rdq.redrive_where('q', canary => 2) \gset
select is(pg_temp.sent_after_snoozes(1), 2::bigint, 'a canary that snoozes is not replaced');
select pg_temp.work(2, null);
select is(pg_temp.sent_after_snoozes(0), 2::bigint, 'nor outvoted');
select alike(state_reason, '%; 1 of them snoozes, and is due at %', 'the run says why') from rdq.run_status(:'run');
savepoint waiting;
select rdq.cancel(task_id) from rdq.due;
select is(pg_temp.sent_after_snoozes(0), 60::bigint, 'a person may cancel it');
rollback to waiting;
select rdq.retry_now(task_id) from rdq.due;
select unalike(state_reason, '%snooze%', 'or end its snooze') from rdq.run_status(:'run');
select pg_temp.work(1, null);
select is(pg_temp.sent_after_snoozes(0), 60::bigint, 'and its success sends the rest');

rollback to dead;
select redrive_id as run from rdq.redrive_where('q', canary => 2) \gset
update rdq.run set halts_early = true;
select pg_temp.work(2, 'E'), clock.skip('10 minutes'), pg_temp.sent_after_snoozes(2);
select rdq.resume_run(:'run');
select is(count(*), 2::bigint, 'the resume of a canary that halts early ends no snooze either')
from rdq.due where due_at > clock_timestamp() + '5 minutes';

select rdq.create_queue('b', '{"breaker": {"sample": 5, "probes": 1}, "ladder": ["1 hour"]}');
select rdq.submit('b', 'fails', 'x', lane => 'a') from generate_series(1, 5);
select pg_temp.work(5, 'E', 'TRANSIENT', 'b'), rdq.submit('b', 'polls', 'x', lane => 'a'), clock.skip('2 hours');
select rdq.snooze(c.task_id, c.claim_token, '0') from rdq.claim('{b}', 'tester', 5) c where c.handler = 'polls';
select is(
  array(select handler from rdq.claim('{b}', 'tester', 5)), '{fails}', 'a breaker too goes on to another probe'
);

select * from finish();
rollback;
