begin;
\ir ../../helpers/runs.psql
\ir ../../helpers/retrying.psql
select plan(3);

select pg_temp.write_waiting('q', 4, 'Slow', message => 'timed out'), pg_temp.write_waiting('q', 3, 'Down');
select is(r.matched, 0::bigint, 'what failed after the preview is left alone')
from rdq.start_run('redrive', '{"queue": "q"}', jsonb_build_object('seen_at', now())) r;
select pg_temp.run('redrive', '{"message": "timed"}', '{"per_second": 0.004, "reason": "fixed"}');
select is(array(select pg_temp.minutes(l.next_attempt_at) from rdq.retry_list('{"message": "timed"}') l), '{0,5,9,10}',
  'a pace spreads the tasks, and delays none beyond its own time');
select is(a.queue || ' ' || a.reason, 'q fixed', 'the audit has the batch') from rdq.audit_log(action => 'retry_now_batch') a;

select * from finish();
rollback;
