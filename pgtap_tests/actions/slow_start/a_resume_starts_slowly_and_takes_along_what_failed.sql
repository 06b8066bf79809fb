begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/failing_queue.psql
select plan(15);

select pg_temp.die(50);
select pg_temp.start_slowly() as id \gset
select pg_temp.work(6, 'KeyError'), pg_temp.work(4, 'KeyError', 'PERMANENT');
select alike(pg_temp.ticked(:'id'), 'HALTED: 10 of 10 %', 'it halts');

select rdq.resume_run(:'id');
select is(pg_temp.ticked(:'id'), 'RUNNING', 'a resume forgets those failures');
select pg_temp.ticked(:'id');
select is(pg_temp.work(100, 'KeyError'), 10::bigint, 'if nothing was fixed, it too tries only ten');
select alike(pg_temp.ticked(:'id'), 'HALTED: 10 of 10 %', 'and halts again');

select rdq.resume_run(:'id');
select pg_temp.ticked(:'id');
select is(pg_temp.work(100, null), 10::bigint, 'after the fix, ten others succeed');
select pg_temp.ticked(:'id');
select is(pg_temp.work(100, null), 20::bigint, 'the rest follows, so hopeless tasks cannot hold it back');
select pg_temp.ticked(:'id');
select is(array[s.done, s.died, s.undecided], '{50,0,20}', 'then come those that had failed or died, and each counts once')
from rdq.run_status(:'id') s;
select is(pg_temp.work(100, null), 20::bigint, 'none waits for its backoff');
select is(pg_temp.ticked(:'id'), 'DONE', 'it ends');
select pg_temp.ticked(:'id');
select is(array[s.done, s.succeeded, s.died, q.dead], '{50,50,0,0}', 'and no dead letter is left')
from rdq.run_status(:'id') s, rdq.queue_stats q;

select pg_temp.die(20);
select pg_temp.start_slowly() as id \gset
select pg_temp.work(7, null), pg_temp.work(3, 'KeyError', 'PERMANENT');
select rdq.pause_run(:'id'), rdq.resume_run(:'id');
select is(g.max_out, 10::bigint, 'a resume after a pause starts slowly too') from rdq.run_status(:'id') g;
select array_agg(d.task_id) as died from rdq.dead d where d.redrive_id = :'id' \gset
select rdq.archive((:'died'::uuid[])[1]);
select rdq.redrive((:'died'::uuid[])[2]), pg_temp.work(1, 'KeyError', 'PERMANENT');
select pg_temp.ticked(:'id');
select pg_temp.work(100, null);
select pg_temp.ticked(:'id');
select is(
  array(select pg_temp.status_of(d.id) from unnest(:'died'::uuid[]) d (id)), '{DEAD,DEAD,PENDING}',
  'it leaves what somebody else has archived or redriven since');
select is(s.died, 2::bigint, 'and those still count as dead') from rdq.run_status(:'id') s;

select rdq.start_run('purge', '{"queue": "q"}');
select pg_temp.work(1, null), pg_temp.die(12);
select pg_temp.start_slowly() as id \gset
select pg_temp.work(3, 'KeyError', 'PERMANENT');
select rdq.pause_run(:'id'), rdq.resume_run(:'id') from generate_series(1, 2);
select is(t.redriven, 5::bigint, 'two resumes take a task along once') from rdq.tick() t;
select is(count(*), 12::bigint, 'and it is listed once') from rdq.run_tasks(:'id');

select * from finish();
rollback;
