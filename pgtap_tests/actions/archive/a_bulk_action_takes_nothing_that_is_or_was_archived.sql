begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(6);

select rdq.create_queue('q');
select pg_temp.write_dead('q', 5);
select array_agg(d.task_id order by d.dead_at, d.task_id) as ids from rdq.dead d \gset
select (:'ids'::uuid[])[3] as early, (:'ids'::uuid[])[4] as late, (:'ids'::uuid[])[5] as undone \gset

select rdq.archive(:'early');
select r.run_id as run from rdq.start_run('redrive', '{"queue": "q"}', '{"per_second": 0.01, "slow_start": false}') r \gset
select rdq.archive(:'late'), rdq.archive(:'undone');
select rdq.restore(:'early'), rdq.restore(:'undone');

select rdq.alter_run(:'run', null);
select pg_temp.pass('1 hour');
select rdq.tick();
select is(concat_ws(' ', r.state, r.matched, r.done), 'DONE 4 3', 'a redrive takes what it has counted, unless that is archived')
from rdq.runs r;
select is(array(select d.task_id from rdq.dead_letters d), array[:'early'::uuid], 'and not what was restored after its start');
select is(r.done, 1::bigint, 'the other can be restored afterwards') from rdq.start_run('restore', '{"queue": "q"}') r;

select rdq.create_queue('big');
select pg_temp.write_dead('big', 1003);
select array_agg(d.task_id) as ids from rdq.dlq_list('{"queue": "big"}', max_rows => 2) d \gset
select rdq.archive((:'ids'::uuid[])[1]);
select rdq.start_run('purge', '{"queue": "big"}');
select rdq.archive((:'ids'::uuid[])[2]);
select rdq.restore((:'ids'::uuid[])[1]);
select rdq.tick(), rdq.tick();
select is(concat_ws(' ', p.state, p.matched, p.done), 'DONE 1002 1001', 'nor does a purge take either')
from rdq.runs p where p.verb = 'purge';
select is(r.done, 1::bigint, 'so both come back') from rdq.start_run('restore', '{"queue": "big"}') r;
select is(count(*), 2::bigint, 'with their histories') from rdq.attempt a where a.queue = 'big';

select * from finish();
rollback;
