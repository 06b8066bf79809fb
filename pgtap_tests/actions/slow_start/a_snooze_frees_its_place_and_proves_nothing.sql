begin isolation level read committed;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
\ir ../../helpers/snoozes.psql
select plan(13);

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

select rdq.create_queue('b', '{"breaker": {"sample": 5, "probes": 1}, "ladder": ["1 hour"]}');
select rdq.submit('b', 'fails', 'x', lane => 'a') from generate_series(1, 5);
select pg_temp.work(5, 'E', 'TRANSIENT', 'b'), rdq.submit('b', 'polls', 'x', lane => 'a'), clock.skip('2 hours');
select rdq.snooze(c.task_id, c.claim_token, '0') from rdq.claim('{b}', 'tester', 5) c where c.handler = 'polls';
select is(
  array(select handler from rdq.claim('{b}', 'tester', 5)), '{fails}', 'a breaker too goes on to another probe'
);

select * from finish();
rollback;
