begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/failing_queue.psql
select plan(5);

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select rdq.submit('q', 'h', 'x', lane => 'a', error => '{"type": "KeyError", "class": "PERMANENT"}') from generate_series(1, 30);
select pg_temp.start_slowly() as id \gset
select is(pg_temp.work(10, 'KeyError', 'PERMANENT'), 1::bigint, 'only the head can be tried');
select alike(pg_temp.ticked(:'id'), 'HALTED: 1 died again%KeyError%strict%', 'so its death halts the redrive');

select rdq.resume_run(:'id');
select is(t.redriven, 1::bigint, 'a resume sends the head again, and the tick counts that') from rdq.tick() t;
select is(pg_temp.ticked(:'id'), 'RUNNING', 'it goes on');
select pg_temp.work(10, null), pg_temp.ticked(:'id') from generate_series(1, 31);
select is(s.state || s.succeeded, 'DONE30', 'until the lane is through') from rdq.run_status(:'id') s;

select * from finish();
rollback;
