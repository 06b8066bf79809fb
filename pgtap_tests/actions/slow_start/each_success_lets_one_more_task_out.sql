begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/failing_queue.psql
select plan(12);

select pg_temp.die(100);
select pg_temp.start_slowly() as id \gset
select is(s.done, 10::bigint, 'ten tasks go first') from rdq.run_status(:'id') s;
select pg_temp.ticked(:'id');
select is(pg_temp.work(3, null), 3::bigint, 'three succeed');
select pg_temp.ticked(:'id');
select is(array[s.done, s.undecided, s.max_out], '{16,13,13}', 'so thirteen are out')
from rdq.run_status(:'id') s;
select pg_temp.work(1, 'KeyError'), pg_temp.work(1, 'KeyError', 'PERMANENT');
select pg_temp.ticked(:'id');
select is(s.done, 16::bigint, 'a task stays out while it retries, and when it has died') from rdq.run_status(:'id') s;
select rdq.cancel(d.task_id) from rdq.due d order by d.due_at limit 1;
select pg_temp.ticked(:'id');
select is(s.done, 17::bigint, 'a cancelled one is replaced, and earns nothing') from rdq.run_status(:'id') s;
select is(pg_temp.work(100, null), 11::bigint, 'the others succeed');
select pg_temp.ticked(:'id');
select is(pg_temp.work(100, null), 22::bigint, 'which doubles the next batch');
select pg_temp.ticked(:'id');
select is(pg_temp.work(100, null), 44::bigint, 'and the next');
select is(pg_temp.ticked(:'id'), 'DONE', 'it is done when all are sent, and most have succeeded');

select pg_temp.work(100, null), pg_temp.die(50);
select pg_temp.start_slowly('{"per_second": 0.5}') as id \gset
select pg_temp.pass('20 seconds');
select pg_temp.work(100, null);
select pg_temp.ticked(:'id');
select ok(s.done between 11 and 17, 'a pace remains as a ceiling') from rdq.run_status(:'id') s;

select rdq.cancel_run(:'id');
select run_id as id from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}') \gset
select is(s.state, 'DONE', 'without it, all go at once') from rdq.run_status(:'id') s;
select is((g.options -> 'slow_start', g.max_out)::text, '(false,)', 'and there is no limit') from rdq.run_status(:'id') g;

select * from finish();
rollback;
