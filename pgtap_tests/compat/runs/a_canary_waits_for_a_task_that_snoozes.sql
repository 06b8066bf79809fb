begin isolation level read committed;
\ir ../../helpers/common.psql
\ir ../../helpers/canary.psql
\ir ../../helpers/snoozes.psql
select plan(7);

select pg_temp.die(60);
savepoint dead;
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

select * from finish();
rollback;
