begin;
\ir ../../helpers/runs.psql
select plan(17);

select count(*) from rdq.submit_many('q', array_fill('h'::text, '{1030}'), array_fill('x'::text, '{1030}'));
set local rdq.actor = 'ada';
select pg_temp.run('cancel', options => '{"reason": "spam"}') as id \gset
set local rdq.actor = 'a worker';
select rdq.submit('q', 'h', 'later') as later \gset
select is(pg_temp.ticked(:'id', 10), 'RUNNING 1010', 'the start takes a thousand, and a tick the next');
select is(t.other_in, '0', 'workers tick on at once while it has more') from rdq._do_tick(5, null, null) t;
select clock_timestamp() as seen_at \gset
select rdq.pause_run(:'id', 'wait');
select is(pg_temp.ticked(:'id'), 'PAUSED 1015', 'it can be paused');
select is(s.controls, '{resume,cancel}', 'and says what can be done') from rdq.run_status(:'id') s;
select throws_ok(format('select rdq.resume_run(%L, seen_at => %L)', :'id', :'seen_at'), 'RD004', null, 'whoever has not seen the pause cannot end it');
select throws_ok(format('select rdq.revert_run(%L)', :'id'), 'RD004', null, 'only a redrive is reverted');
select rdq.resume_run(:'id');
select is(rdq.advance_run(:'id'), 15::bigint, 'its caller can continue it');
select is(pg_temp.status_of(:'later'), 'PENDING', 'a later task has not joined it');
select is(array_agg(distinct concat_ws(' ', a.actor, a.reason)), '{"ada spam"}', 'every batch is the operator''s')
from rdq.audit_log a where rdq.audit_verb(a.action) = 'cancel';

select pg_temp.run('archive') as id \gset
select rdq.cancel_run(:'id');
select is(pg_temp.ticked(:'id'), 'CANCELLED 1000', 'a cancelled run leaves the rest');
select is(count(*), 30::bigint, 'and lists it') from rdq.run_tasks(:'id', 10000) t where t.fate = 'pending' and t.state = 'dead';
select is(count(*), 30::bigint, 'in pages') from rdq.run_tasks(:'id', after => (select max(t.page) from rdq.run_tasks(:'id', 1000) t));
select is(pg_temp.ticked(pg_temp.run('restore')), 'DONE 1000', 'a restore');
select is(pg_temp.ticked(pg_temp.run('purge')), 'DONE 1030', 'a purge');
select is(array_agg(r.verb), '{purge,restore,archive,cancel}', 'one view has them all') from rdq.runs r;

select pg_temp.pass('31 days');
select rdq.tick() from generate_series(1, 8);
select is_empty(format('select from rdq.run_tasks(%L)', :'id'), 'after thirty days its ids are gone');
select is(s.done, 1000::bigint, 'and its counts stay') from rdq.run_status(:'id') s;

select * from finish();
rollback;
