begin isolation level read committed;
\ir ../../helpers/common.psql
\ir ../../helpers/canary.psql
select plan(10);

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
select pg_temp.start_slowly() as run \gset
savepoint started;
select is(pg_temp.sent_after_snoozes(4), 14::bigint, 'each snooze lets one other task go');
select is(pg_temp.sent_after_snoozes(0), 14::bigint, 'once');
select rdq.pause_run(:'run'), rdq.resume_run(:'run'), pg_temp.sent_after_snoozes(10);
select is(pg_temp.sent_after_snoozes(0), 24::bigint, 'and not in a later round');
select pg_temp.work(10, 'E');
select alike(pg_temp.ticked(:'run'), 'HALTED: 10 of 10 tried%', 'snoozes do not dilute failures');
select is(reverted, 24::bigint, 'a revert takes them back') from rdq.revert_run(:'run');

rollback to started;
select pg_temp.work(10, 'E'), clock.skip('10 minutes'), pg_temp.sent_after_snoozes(10);
select alike(pg_temp.ticked(:'run'), 'HALTED: 10 of 10 tried%', 'nor hide them');

rollback to dead;
select rdq.redrive_where('q', canary => 2);
select is(pg_temp.sent_after_snoozes(1), 3::bigint, 'a canary that snoozes is replaced');
select pg_temp.work(1, null);
select is(pg_temp.sent_after_snoozes(0), 3::bigint, 'the trial still needs two successes');
select pg_temp.work(1, null);
select is(pg_temp.sent_after_snoozes(0), 60::bigint, 'and no more');

select rdq.create_queue('b', '{"breaker": {"sample": 5, "probes": 1}, "ladder": ["1 hour"]}');
select rdq.submit('b', 'fails', 'x', lane => 'a') from generate_series(1, 5);
select pg_temp.work(5, 'E', 'TRANSIENT', 'b'), rdq.submit('b', 'polls', 'x', lane => 'a'), clock.skip('2 hours');
select rdq.snooze(c.task_id, c.claim_token, '0') from rdq.claim('{b}', 'tester', 5) c where c.handler = 'polls';
select is(
  array(select handler from rdq.claim('{b}', 'tester', 5)), '{fails}', 'a breaker too goes on to another probe'
);

select * from finish();
rollback;
