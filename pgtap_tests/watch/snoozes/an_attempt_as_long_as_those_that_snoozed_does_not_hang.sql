begin;
\ir ../../helpers/common.psql
select plan(4);

-- Claims all that is due, which snoozes after so long.
create function pg_temp.snooze_after(work interval) returns void
language sql
begin atomic
  select from rdq.claim('{q}', 'tester', 10);
  select clock.skip(work);
  select rdq.snooze(l.task_id, l.claim_token, '0') from rdq.lease l;
end;

create function pg_temp.hung_after(work interval) returns bigint
language sql
begin atomic
  select from rdq.claim('{q}', 'tester', 10);
  select clock.skip(work);
  select h.hung from rdq.queue_health() h;
end;

select rdq.create_queue('q', '{"lease": "1 hour"}');
select rdq.submit('q', 'upload', 'x') from generate_series(1, 5);
select pg_temp.snooze_after('4 minutes');
select rdq.submit('q', 'mail', 'x') from generate_series(1, 5);
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'tester', 10) c;
savepoint known;

select rdq.submit('q', 'upload', 'x');
select is(pg_temp.hung_after('12 minutes'), 0::bigint, 'a handler works for minutes, snoozes, and succeeds at once');
select is(pg_temp.hung_after('30 minutes'), 1::bigint, 'it hangs after ten times that work');

rollback to known;
select rdq.submit('q', 'mail', 'x');
select is(pg_temp.hung_after('12 minutes'), 1::bigint, 'that excuses no other handler');
select pg_temp.snooze_after('0');
select is(pg_temp.hung_after('12 minutes'), 0::bigint, 'but a task''s own snoozes count');

select * from finish();
rollback;
