begin;
\ir ../../helpers/unroutable.psql
\ir ../../helpers/why.psql
\ir ../../helpers/doctor.psql
select plan(41);

-- Snoozes all that is due, so many times. % in the reason stands for the task's name.
create function pg_temp.snooze(times integer, delay interval default '0', reason text default 'export %') returns void
language plpgsql
as $$
begin
  for _ in 1 .. times loop
    perform rdq.snooze_many(
      array_agg(c.task_id), array_agg(c.claim_token), array_agg(delay),
      array_agg(replace(reason, '%', convert_from(c.payload, 'UTF8')))
    )
    from rdq.claim('{q}', 'patient', 100) c;
  end loop;
end
$$;

create function pg_temp.late_minutes() returns numeric
language sql
return (select round(extract(epoch from oldest_due_age) / 60) from rdq.recent_queue_stats() where queue = 'q');

-- Twenty tasks snooze, fail once, and snooze again.
select from rdq.alter_queue('q', '{"ladder": [0], "max_releases": 3}');
select pg_temp.put('_', 20), pg_temp.snooze(3);
select is_empty('select from rdq.outcome', 'snoozes leave a tick nothing to read');
select pg_temp.report(pg_temp.start(), '{"type": "http.401", "class": "TRANSIENT"}');
select is(pg_temp.listed(), 'h http.401 20 0', 'a failure after snoozes has its cause');
select is(first_failed_at, last_failed_at, 'which begins with that failure') from rdq.causes();
select pg_temp.snooze(11), pg_temp.snooze(1, '1 hour');
select is(pg_temp.hear() || pg_temp.hear('11 minutes'), '', 'the chat hears nothing of tasks that have snoozed since');
select is(pg_temp.listed(), '', 'they have no cause');
select is_empty('select from rdq.failures union all select from rdq._declined', 'and are not failing or declined');
select is(retrying, 0::bigint, 'nor retrying') from rdq.queue_stats where queue = 'q';
select is(pg_temp.found('q'), null, 'the doctor finds nothing');
select is_empty($$ select from rdq._latest_failures('q', '-infinity') $$, 'no runner is blamed');
select is(attempts, 20::bigint, 'a code version counts only the failures') from rdq.code_versions('q');
select is(pg_temp.why('_1'), 'backoff/snoozed, no_runner', 'why names the snooze, and no old error');
select matches(pg_temp.summary('_1'), '[(]export _1[)], and it is due again in 4.*15 times, with 985 left', 'in full');
select is(
  array(select attempt_no from rdq._brief_history(pg_temp.id('_1'), 16, 10)), '{16,4,3}', 'a series is one step back'
);

select clock.skip('50 minutes');
select from rdq.claim('{q}', 'stopping', 1) c, rdq.release(array[c.task_id], array[c.claim_token]);
select is_empty('select from rdq._declined', 'a shutdown after many snoozes declines nothing');
select pg_temp.put('c'), pg_temp.snooze(1);
select pg_temp.start(), pg_temp.report('_1'), pg_temp.hear();
select isnt(healed_at, null, 'a success heals the cause from before the snoozes') from rdq.incident_record;
select from rdq.cancel(pg_temp.id('_2'));
select is(error_type, 'http.401', 'a cancelled task shows its last failure') from rdq.dead;

-- The others use up their snoozes.
select pg_temp.report('c1');
select from rdq.alter_queue('q', '{"recover": true}');
update rdq.attempt set detail = '{"snoozes": 1000}' where detail = '{"snoozes": 16}';
select from rdq.lease l, rdq.snooze(l.task_id, l.claim_token, '1 second', 'export ' || l.task_id);
select is(pg_temp.listed(), 'h SNOOZED 0 18', 'tasks that die of snoozing have one cause, whatever they had failed of');
select matches(pg_temp.hear(), '^New cause.*SNOOZED: still waiting after .*did not come in time.$', 'for the chat');
select is(last_error_type, 'SNOOZED', 'and in rdq.tasks') from rdq.tasks where task_id = pg_temp.id('_3');
select is(regrouped, 0::bigint, 'a regroup agrees') from rdq.regroup('q');
select is(rdq.cause_kind(pg_temp.id('_3')), null, 'it is no outage');
select is(pg_temp.why('_3'), 'dead/snoozed, not_recovering/no_failure', 'so recovery leaves it');
select is_empty('select from rdq.recovery_task union all select from rdq.recovering_tasks', 'and promises nothing');
select matches(pg_temp.summary('_3'), 'because it had used up its snoozes', 'why says what has run out');
select is(
  array(select code from rdq.cause_advice('q', array[pg_temp.cause('SNOOZED')])), '{snoozed,dead}', 'as does the advice'
);

select run_id from rdq.start_run('redrive', jsonb_build_object('task_ids', array[pg_temp.id('_3')])) \gset
select pg_temp.hear(), pg_temp.snooze(1);
update rdq.attempt set detail = '{"snoozes": 1000}' where life = 1;
select pg_temp.snooze(1);
select is(pg_temp.hear(), '', 'a second such death is no new cause');
select matches(setback, 'SNOOZED, the same cause', 'also for its redrive') from rdq.run_status(:'run_id');
select from rdq.redrive(pg_temp.id('_4'));
select pg_temp.drain(), pg_temp.hear();
select is(finding, 'task_succeeded', 'a success after a redrive ends the cause')
from rdq.cause_standing(jsonb_build_object('fingerprint', pg_temp.cause('SNOOZED')));

-- A deadline passes while tasks are due.
select rdq.submit('q', 'late', name, give_up_at => clock_timestamp() + '1 hour')
from unnest('{acme,globex,initech,hooli,umbrella}'::text[]) name;
select pg_temp.snooze(1, '1 minute', 'the export for tenant % takes time'), pg_temp.hear('2 hours');
select is(
  array(select concat_ws(' ', error_type, dead) from rdq.causes where handler = 'late'), '{SNOOZED 5}',
  'they die of snoozing too, and names in their reasons are folded'
);

-- Recovery follows a task with a long backoff, whose own next attempt snoozes.
select from rdq.alter_queue('q', '{"ladder": ["1 day"]}');
select pg_temp.put('d'), pg_temp.report(pg_temp.start(), '{"type": "http.402", "class": "TRANSIENT"}');
select pg_temp.hear('1 second');
select isnt_empty('select from rdq.recovery_task', 'recovery follows a retrying task');
select from rdq.retry_now(pg_temp.id('d1'));
select pg_temp.snooze(1, '30 days');
select doesnt_match(pg_temp.hear('1 hour') || pg_temp.hear('25 hours'), '402', 'once it snoozes, nobody is reminded');
select is_empty('select from rdq.recovery_task', 'and recovery lets it go');

-- One worker lacks a handler, and another has it.
select from rdq.alter_queue('q', '{"max_releases": 20}');
select rdq.submit('q', 'new', 'x'), pg_temp.decline(12), pg_temp.snooze(1, '30 days');
select matches(pg_temp.hear('1 minute'), 'a worker takes tasks of .new.', 'a snooze shows that a handler is there');

-- A strict lane.
select from rdq.alter_queue('q', '{"lane_order": "strict"}');
select pg_temp.put('a', 3), pg_temp.snooze(1, '3 hours'), clock.skip('2 hours');
select is(pg_temp.late_minutes(), null, 'the tasks behind a snooze are not late');
select doesnt_match(pg_temp.found('q'), 'warning|lane', 'nor a finding');
select matches(pg_temp.summary('a2'), 'earlier task snoozes [(]export a1[)].*once, with 999 left', 'they say why');
select pg_temp.put('b'), clock.skip('7 minutes');
select is(pg_temp.late_minutes(), 7.0, 'they hide no other lane');
select pg_temp.drain(), clock.skip('62 minutes');
select is(pg_temp.late_minutes(), 9.0, 'they are late from the end of the snooze');
select pg_temp.start(), clock.skip('1 minute');
select is(pg_temp.late_minutes(), 1.0, 'or from the start of the next attempt');

-- More lanes snooze than the statistics look at, and the one that they would read last fails.
select pg_temp.report('a1'), pg_temp.drain(), rdq.alter_queue('q', '{"recover": false}');
select count(rdq.submit('q', 'h', 'x', lane => 'tenant ' || n % 210)) from generate_series(1, 420) n;
select pg_temp.snooze(3, '1 day'), clock.skip('1 hour');
select 'z' || n as last_lane from generate_series(1, 200) n order by rdq._lane_id('q', 'z' || n) desc limit 1 \gset
select rdq.submit('q', 'h', 'x', lane => :'last_lane') from generate_series(1, 2);
select rdq.fail(c.task_id, c.claim_token, 'E') from rdq.claim('{q}', 'tester', 100) c;
select from rdq.claim('{q}', 'tester', 100), rdq.tick(), clock.skip('10 minutes');
select is(pg_temp.late_minutes(), 10.0, 'many snoozes hide no lane that waits behind a failure');

select rdq.create_queue('short'), rdq.submit('short', 'h', 'x', give_up_at => clock_timestamp() + '1 minute') as late \gset
select rdq.snooze(task_id, claim_token, '1 hour') from rdq.claim('{short}', 'w');
select matches(
  string_agg(advice, ' '), 'later deadline.*as before[.]$', 'a snooze beyond the deadline needs a later one, and no recovery'
)
from rdq.why(:'late');

select * from finish();
rollback;
