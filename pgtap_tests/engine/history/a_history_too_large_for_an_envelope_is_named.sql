begin;
\ir ../../helpers/common.psql
select plan(6);

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'before', error => '{"class": "PERMANENT"}') as before \gset
select rdq.submit('q', 'h', 'long', error => jsonb_build_object('class', 'PERMANENT', 'stack', repeat('s', 65536))) as long \gset
select rdq.submit('q', 'h', 'after', error => '{"class": "PERMANENT"}') as after \gset
-- The stack is stored once, so this is quick.
insert into rdq.attempt (task_id, attempt_no, life, queue, outcome, error_class, stack, started_at, finished_at)
select a.task_id, n, 0, 'q', 'FAILED', 'TRANSIENT', a.stack, now(), now()
from rdq.attempt a, generate_series(2, 4200) n
where a.task_id = :'long';

select throws_like(format('select rdq.envelope(%L)', :'long'), format('task %s %%4200 attempts%%', :'long'), 'the error names the task');
select throws_ok(format('select rdq.envelope(%L)', :'long'), '54000', null, 'and has the code of PostgreSQL''s limit');
select is(rdq.envelope(:'long', brief => true) ->> 'status', 'DEAD', 'a brief envelope is not affected');
create temporary table exported as select (e.envelope ->> 'id')::uuid as id, e.* from rdq.dlq_export('{"queue": "q"}') e;
select set_eq('select id from exported where is_whole', array[:'before', :'after']::uuid[], 'the others are exported');
select is(e.envelope, rdq.envelope(:'long', brief => true), 'it is listed, as not whole') from exported e where not e.is_whole;
select throws_like(
  'select rdq.import_tasks(jsonb_agg(envelope)) from exported', '%is brief%', 'an import does not take that for the task');

select * from finish();
rollback;
