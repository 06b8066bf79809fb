begin isolation level read committed;
\ir ../helpers/recovery.psql
select plan(33);

-- Lets time pass and ticks. Then up to so many due tasks snooze, and it returns their answers: '2 PENDING'.
create function pg_temp.snooze_after(span interval, delay interval, tasks integer default 100) returns text
language plpgsql
as $$
begin
  perform clock.skip(span), pg_temp.tick();
  return (
    select concat_ws(' ', count(*), min(s.status), min(s.dead_reason))
    from rdq.claim('{q}', 'tester', tasks) c, rdq.snooze(c.task_id, c.claim_token, delay) s
  );
end
$$;

-- Each part starts afresh. A rollback leaves the numbers of the tests alone.
savepoint empty;
select pg_temp.down(), pg_temp.lose('a');
select d.task_id as id, d.fingerprint as cause, d::text as letter from rdq.dead d \gset
select is(pg_temp.snooze_after('1 minute', '1 hour'), '1 PENDING', 'a probe that snoozes stays out');
select is(pg_temp.live('20 minutes', 2), 0, 'and does not run before its time');
savepoint snoozing;

select is(pg_temp.snooze_after('2 hours', '1 hour'), '1 PENDING', 'it snoozes again') from generate_series(1, 2);
select pg_temp.up(), pg_temp.live('2 hours');
select is(
  (pg_temp.letters(), pg_temp.recovering(), (select count(*) from rdq.redriven))::text, '(0,"",0)',
  'its success ends the recovery, and leaves nothing behind'
);

rollback to snoozing;
select pg_temp.work();
select is((select d::text from rdq.dead d), :'letter', 'a later failure puts it back as it was');
select is(pg_temp.live('2 hours'), 1, 'and it is the probe again');

rollback to snoozing;
select rdq.stop_recovery('q', :'cause');
select is((select d::text from rdq.dead d), :'letter', 'so does a stop');

rollback to snoozing;
select claim_token as token from rdq.claim('{q}', 'tester') \gset
select rdq.stop_recovery('q', :'cause');
select is(s.status, 'DEAD', 'also one while it runs') from rdq.snooze(:'id', :'token', '3 hours') s;
select rdq.resume_recovery('q', :'cause');
select is(array[pg_temp.live('2 hours'), pg_temp.live('2 hours')], '{0,1}', 'a resume does not cut the snooze short');

rollback to snoozing;
select rdq.cancel(:'id');
select is(
  pg_temp.live('2 hours') + (select count(*) from rdq.dead where reason <> 'CANCELLED'), 0::bigint,
  'a cancelled one does not come back'
);
select is_empty('select from rdq.redriven', 'and is forgotten');

rollback to snoozing;
update rdq.attempt set detail = '{"snoozes": 1000}' where error_type = 'SNOOZED';
select is(pg_temp.snooze_after('0', '0'), '1 DEAD EXHAUSTED', 'one that snoozes for ever dies of that');
select is(pg_temp.live('2 hours', 2), 0, 'and is never sent again');

rollback to snoozing;
update rdq.due set give_up_at = now() + '1 hour' where queue = 'q';
select is(pg_temp.snooze_after('0', '2 hours'), '1 DEAD DEADLINE', 'its deadline ends it too');

rollback to snoozing;
select pg_temp.snooze_after('0', '30 days'), pg_temp.live('4 days');
select is((select d::text from rdq.dead d), :'letter', 'the end of "within" puts it back');

rollback to empty;
select pg_temp.down(), rdq.submit('q', 'h', 'x', dedupe_key => 'k'), pg_temp.live(), clock.skip('1 minute');
select pg_temp.tick();
select task_id as id, claim_token as token from rdq.claim('{q}', 'tester') \gset
select rdq.withdraw('q', 'k'), rdq.snooze(:'id', :'token', '0');
select is((select reason from rdq.dead), 'CANCELLED', 'a probe that was withdrawn while it ran is cancelled');

rollback to empty;
select pg_temp.down(), pg_temp.lose('a', 120), pg_temp.up(), pg_temp.snooze_after('1 minute', '1 day'), pg_temp.tick();
select is(pg_temp.snooze_after('1 minute', '1 second'), '1 PENDING', 'another probe goes while the first snoozes');
select pg_temp.tick(), clock.skip('2 seconds'), pg_temp.work();
select is(
  array(select pg_temp.snooze_after('0', '1 day') from generate_series(1, 11)),
  array_fill('10 PENDING'::text, '{10}') || '0'::text,
  'its late success starts a run, in whose window snoozes free their places until a hundred are out'
);
savepoint sent;
select rdq.cancel_run(run_id) from rdq.runs;
select pg_temp.tick();
select is(pg_temp.letters(), 119::bigint, 'to cancel the run puts them back');
rollback to sent;
select pg_temp.live('61 minutes');
select alike(concat_ws(' ', s.state, s.undecided, s.state_reason), 'CANCELLED 100 %snoozed%', 'it waits only an hour')
from rdq.runs r, rdq.run_status(r.run_id) s;
select is(pg_temp.recovering(), 'a RESTING 119', 'the incident does not wait for them');
select is(count(*), 18::bigint, 'and they are not first in its line') from rdq.recovery_task where due_at = '-infinity';
select is(pg_temp.live('1 minute', 2), 18, 'so the others arrive before them');
select is(pg_temp.live('1 day') || pg_temp.recovering(), '101', 'and all in the end');

rollback to empty;
select pg_temp.down(), pg_temp.lose('a', 11), pg_temp.up(), clock.skip('1 minute'), pg_temp.tick(), pg_temp.work();
select pg_temp.snooze_after('0', '1 day'), pg_temp.tick(), pg_temp.tick();
select is(pg_temp.recovering(), 'a RESTING 10', 'if its run has sent all, an incident rests at once');
select pg_temp.live('61 minutes');
select is((state, undecided)::text, '(DONE,10)', 'and after an hour, ticks leave that run alone') from rdq.runs;

rollback to empty;
select pg_temp.down(), pg_temp.lose('a', 30);
select pg_temp.snooze_after('10 seconds', '1 day') from generate_series(1, 30);
select cmp_ok(30 - pg_temp.letters(), '<=', 4 + 5::bigint, 'probes that snooze keep four short pauses, then "every"');

rollback to empty;
select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}');
select pg_temp.down(), pg_temp.lose('a', 4), pg_temp.up(), pg_temp.snooze_after('1 minute', '1 hour');
select is(pg_temp.live('20 minutes', 2), 0, 'nothing overtakes the head of a strict lane');
select is(pg_temp.live('30 minutes'), 4, 'and the parked letters follow its success');

rollback to empty;
select rdq.alter_queue('q', '{"max_attempts": 3, "ladder": ["12 hours"]}');
select pg_temp.down(), pg_temp.put('a', 2), pg_temp.work(), pg_temp.up();
select task_id as id from rdq.due where queue = 'q' limit 1 \gset
select rdq.retry_now(:'id');
select rdq.snooze(c.task_id, c.claim_token, '1 day') from rdq.claim('{q}', 'tester') c;
select is(pg_temp.live('10 minutes', 3), 1, 'a retrying task that snoozes is left alone, and delays no other');

rollback to empty;
select rdq.submit('q', 'h', 'x') as id \gset
select pg_temp.snooze_after('0', '1 day');
select lives_ok(format('select rdq.retry_now(%L)', :'id'), 'a person may end a snooze');
select is(pg_temp.work(), 1, 'and the task runs');

select * from finish();
rollback;
