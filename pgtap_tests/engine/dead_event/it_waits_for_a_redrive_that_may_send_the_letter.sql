begin;
\ir ../../helpers/dead_events.psql
select plan(11);

select pg_temp.order_fails() as id \gset
savepoint one;
select pg_temp.order_fails() from generate_series(1, 11);
select run_id from rdq.start_run('redrive', '{"queue": "q"}') \gset
select pg_temp.work(), pg_temp.tick();
select is((state, died), ('HALTED'::text, 10::bigint), 'ten die again, and two are not sent') from rdq.run_status(:'run_id');
select is(pg_temp.refunds_after('4 days'), '', 'neither kind has its event');
select is(count(*), 12::bigint, 'why says what the events wait for')
from rdq.dead d, rdq.why(d.task_id) w
where w.code = 'event_held' and w.summary ~ 'until the redrives of its queue have ended';
select is(rdq._lock_due_events('q', 100), '{}', 'a tick does not read them again');
savepoint halted;

delete from outage;
select rdq.resume_run(:'run_id'), pg_temp.tick();
select is(pg_temp.calls_after_return() || pg_temp.refunds_after('4 days'), '12', 'what is delivered has none');

rollback to halted;
select rdq.cancel_run(:'run_id');
select is(pg_temp.refunds_after('1 minute'), trim(repeat('EXHAUSTED ', 12)), 'a cancel of the run lets them go');

rollback to halted;
select pg_temp.order_fails();
select is(pg_temp.refunds_after('4 days'), 'EXHAUSTED', 'a later death does not wait');

rollback to halted;
select rdq.archive(:'id');
select is(pg_temp.refunds(), 'EXHAUSTED', 'nor does a letter that is archived');

rollback to one;
select doesnt_match(warnings::text, 'on_dead', 'a held event needs no warning')
from rdq.preview_run('redrive', '{"queue": "q"}');
select pg_temp.refunds_after('4 days');
select matches(warnings::text, '1 has had its on_dead event', 'a sent one does')
from rdq.preview_run('redrive', '{"queue": "q"}');
select matches(string_agg(advice, ' '), 'Check what the handler of on_dead has done', 'also in why') from rdq.why(:'id');

select * from finish();
rollback;
