begin;
\ir ../../helpers/common.psql
select plan(16);

select from rdq.create_queue('q', '{"max_attempts": 1, "max_releases": 1}');
select rdq.submit('q', 'h', 'x') as id \gset

create function pg_temp.snooze_times(times integer, delay interval default '0') returns text
language plpgsql
as $$
declare
  result text;
begin
  for _ in 1 .. times loop
    select concat_ws(' ', s.status, s.dead_reason) into result
    from pg_temp.claim_one('q') c, rdq.snooze(c.task_id, c.claim_token, delay, 'for the export') s;
  end loop;
  return result;
end
$$;

select is(pg_temp.snooze_times(40, '-1 hour'), 'PENDING', 'it has no backoff, and a negative delay is none');
select is((select attempt_count from rdq.tasks), 0::bigint, 'it spends no budget');
select is(
  (select h.dead_reason is null from pg_temp.claim_one('q') c, rdq.hand_back(array[c.task_id], array[c.claim_token]) h),
  true, 'nor a release'
);
select is(pg_temp.snooze_times(1), 'PENDING', 'nor does it need one');
select is(
  (select concat_ws(' | ', outcome, error_type, message, detail) from rdq.history(:'id', max_rows => 1)),
  'RELEASED | SNOOZED | for the export | {"snoozes": 41}', 'the history marks and counts it'
);

update rdq.attempt set detail = '{"snoozes": 999}' where attempt_no = 42;
select is(pg_temp.snooze_times(1), 'PENDING', 'the thousandth is granted');
select is(pg_temp.snooze_times(1), 'DEAD EXHAUSTED', 'and the next is not');
select is(
  (select message from rdq.history(:'id', max_rows => 1)), 'still waiting after 1000 snoozes: for the export',
  'which the history says'
);
select from rdq.redrive(:'id');
select is(pg_temp.snooze_times(1), 'PENDING', 'a redrive begins a new count');

select claim_token as token from pg_temp.claim_one('q') \gset
select throws_ok(format('select rdq.snooze(%L, %L, %L)', :'id', :'token', delay), 'RD002', null, 'refused: ' || what)
from (values (null, 'no delay'), ('366 days', 'a delay beyond the limit')) bad (delay, what);
select throws_ok(format($$ select rdq.snooze_many('{%s}', '{%s}', '{}') $$, :'id', :'token'), 'RD002');
select is(
  array(select stale from rdq.snooze_many(
    array[:'id', :'id', :'id']::uuid[], array[:'id', :'token', :'token']::uuid[], '{1 day, 30 days, 2 days}'
  )),
  '{t,f,t}', 'a wrong token and a repeat are stale'
);
select is((select round(extract(epoch from due_at - now()) / 86400) from rdq.due), 30.0, 'a long delay counts in full');

select from rdq.submit('q', 'h', 'x', give_up_at => now() + '1 hour');
select is(pg_temp.snooze_times(1), 'PENDING', 'a task may snooze before its deadline');
select is(pg_temp.snooze_times(1, '2 hours'), 'DEAD DEADLINE', 'and not beyond it');

select * from finish();
rollback;
