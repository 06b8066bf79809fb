begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
\ir ../../helpers/orders.psql
select plan(5);

select array_agg(pg_temp.refuse('{}')) as ids from generate_series(1, 40) \gset
select pg_temp.refuse('{}') as other \gset
select run_id as id from rdq.start_run('redrive', task_ids => :'ids') \gset
select is(pg_temp.work(100, null), 10::bigint, 'it starts slowly');
select alike(r.warnings[1], '30 also belong to redrive %', 'others hear of it') from rdq.preview_run('redrive', '{"queue": "q"}') r;
select d.task_id as again from rdq.dead d where d.task_id <> :'other' limit 1 \gset
select rdq.redrive(:'again'), pg_temp.work(1, 'E', 'PERMANENT');
select pg_temp.ticked(:'id'), pg_temp.work(100, null) from generate_series(1, 4);
select is((s.state, s.succeeded, s.skipped)::text, '(DONE,39,1)', 'a task that has died anew is skipped') from rdq.run_status(:'id') s;
select is(pg_temp.status_of(:'other'), 'DEAD', 'and one that was not named stays');
select is(t.fate, 'changed', 'the run says which it has skipped') from rdq.run_tasks(:'id') t where t.task_id = :'again';

select * from finish();
rollback;
