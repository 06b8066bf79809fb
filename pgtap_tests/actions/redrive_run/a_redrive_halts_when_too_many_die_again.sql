begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
select plan(7);

select pg_temp.die(100);
select run_id as id from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}', max_tasks => 50) \gset
select pg_temp.work(9, null), pg_temp.work(10, 'Down', 'PERMANENT');
select is(t.redriven, 1::bigint, 'nineteen are too few to judge') from rdq.tick(1) t;
select pg_temp.work(1, null);
select is(t.redriven, 0::bigint, 'ten of twenty are enough') from rdq.tick(1) t;
select is(pg_temp.ticked(:'id'), 'HALTED: 10 of 20 finished tasks died again: Down, another cause', 'it has halted');

select pg_temp.work(1, 'Down', 'PERMANENT'), pg_temp.ticked(:'id');
select is(concat_ws(' ', s.state, s.died, s.done), 'HALTED 11 51', 'what ends while it stands still is counted')
from rdq.run_status(:'id') s;

select rdq.resume_run(:'id');
select is(t.redriven, 1::bigint, 'resumed it goes on: what has ended is not held against it again') from rdq.tick(1) t;
select pg_temp.work(8, null), pg_temp.work(12, 'Down', 'PERMANENT');
select is(pg_temp.ticked(:'id'), 'HALTED: 12 of 20 finished tasks died again: Down, another cause', 'but what ends after that is');
select is(count(*), 2::bigint, 'it halted twice') from rdq.audit_log where action = 'halt_redrive';

select * from finish();
rollback;
