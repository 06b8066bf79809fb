begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/canary.psql
select plan(20);

select pg_temp.die(30);
select is(
  (pg_temp.error_of($$ select rdq.dlq_redrive('{"queue": "q"}', '{"fail_fast": true}') $$)).message,
  'fail_fast is given without a canary', 'it needs a canary');
select redrive_id as id from rdq.dlq_redrive('{"queue": "q"}', '{"canary": 5, "fail_fast": true, "request_id": "a"}') \gset
select is(r.redrive_id, :'id', 'a repeated request is the same redrive')
from rdq.dlq_redrive('{"queue": "q"}', '{"canary": 5, "fail_fast": true, "request_id": "a"}') r;
select is(array_agg(r.run_id), array[:'id'::uuid], 'and stores nothing') from rdq.runs r;

select rdq.release(array[c.task_id], array[c.claim_token]) from pg_temp.claim_one('q') c;
select is(pg_temp.ticked(:'id'), 'RUNNING', 'neither the failures before the redrive count, nor a release');
select pg_temp.work(5, 'KeyError');
select is(pg_temp.ticked(:'id'), 'HALTED: 5 of a canary of 5 failed again: KeyError, the same cause', 'the first tick halts it');
select is(array[s.scheduled, s.dead], '{5,25}', 'the canary goes on with its retries, and the rest is untouched')
from rdq.queue_stats s;

select rdq.resume_redrive(:'id');
select is(s.due, 5::bigint, 'a resume makes the canary due') from rdq.queue_stats s;
select is(pg_temp.ticked(:'id'), 'RUNNING', 'its earlier failures are forgotten');
select is(pg_temp.ticked(:'id'), 'RUNNING', 'also at the next tick');
select is(array[s.sent::text, s.canary_out::text], '{10,true}', 'one new canary has joined it') from rdq.redrive_status(:'id') s;
select pg_temp.work(7, null), pg_temp.work(1, 'Timeout'), pg_temp.work(2, 'KeyError', 'PERMANENT');
select is(
  pg_temp.ticked(:'id'), 'HALTED: 3 of a canary of 10 failed again: KeyError, the same cause (2), and Timeout, another cause (1)',
  'it halts again, and tells the causes apart');

select pg_temp.pass('1 hour');
select is(pg_temp.work(10, null), 1::bigint, 'the last one succeeds by itself');
select alike(pg_temp.ticked(:'id'), 'HALTED%', 'but a halt waits for an operator');
select rdq.resume_redrive(:'id');
select is(pg_temp.ticked(:'id'), 'RUNNING', 'the earlier deaths are forgotten');
select is(pg_temp.work(30, null), 5::bigint, 'and the earlier successes: only a new canary is sent');
select is(pg_temp.ticked(:'id'), 'DONE', 'when that has succeeded, the rest follows');
select is(array[s.sent, s.died], '{30,2}', 'each was sent once') from rdq.redrive_status(:'id') s;
select pg_temp.work(30, null);

select redrive_id as id from rdq.dlq_redrive('{"queue": "q"}', '{"canary": 2, "fail_fast": true}') \gset
select pg_temp.claim_one('q'), pg_temp.pass('1 hour');
select rdq.reclaim();
select is(pg_temp.ticked(:'id'), 'HALTED: 1 of a canary of 2 failed again: LEASE_EXPIRED, another cause', 'a lost lease is a failure');
select rdq.resume_redrive(:'id');
select is(pg_temp.ticked(:'id'), 'DONE', 'with nothing left to protect, a resume ends it');
select is(pg_temp.work(5, null), 2::bigint, 'and both are due');

select * from finish();
rollback;
