begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(5);

select rdq.create_queue('q'), pg_temp.write_dead('q', 20);
select * from rdq.start_run('redrive', '{"queue": "q"}', '{"per_second": 0.001, "slow_start": false}') \gset
select rdq.alter_run(:'run_id', 0.125);
select ok(t.redriven between 1 and 2, 'a faster pace does not wait for the step of the slower one') from rdq.tick() t;
select is(array[a.before, a.after], array['{"per_second": 0.001}', '{"per_second": 0.125}']::jsonb[], 'the audit has both')
from rdq.audit_log(action => 'alter_redrive') a;
select rdq.alter_run(:'run_id', 0.001);
select pg_temp.pass('1 minute');
select is(t.redriven, 0::bigint, 'a slower one holds from the next task') from rdq.tick() t;
select rdq.alter_run(:'run_id', null);
select rdq.tick();
select is(r.done, 20::bigint, 'without a pace the rest goes at once') from rdq.runs r;
select throws_ok(format('select rdq.alter_run(%L, 1)', :'run_id'), 'RD004', null, 'a finished redrive is not changed');

select * from finish();
rollback;
