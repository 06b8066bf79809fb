begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/doctor.psql
select plan(2);

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'x', lane => 'a');
select rdq.release(array[c.task_id], array[c.claim_token], 'no handler') from pg_temp.claim_one('q') c;
select pg_temp.pass('10 minutes');
select rdq.release(array[c.task_id], array[c.claim_token], 'no handler') from pg_temp.claim_one('q') c;
select matches(pg_temp.found('q'), 'handed back again and again', 'a handler that nobody has');
delete from rdq.queue;
select is(pg_temp.found('q'), 'error: the queue does not exist, but tasks that wait name it', 'a queue that is gone');

select * from finish();
rollback;
