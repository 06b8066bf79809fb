begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/doctor.psql
select plan(8);

select rdq.create_queue('q', '{"lane_max_running": 1, "lease": "1 day"}');
select rdq.submit('q', 'h', 'x', lane => 'a') from generate_series(1, 2);
select pg_temp.pass('10 minutes');
select matches(pg_temp.found('q'), '^warning: a lane has been waiting for a worker for 10 minutes, and no runner', 'nobody takes a turn');
select * from pg_temp.claim_one('q') \gset
select rdq.submit('q', 'h', 'x', lane => 'a');
select pg_temp.pass('10 minutes');
select is(pg_temp.found('q'), null, 'a full lane needs no worker, even if it has a turn');
select pg_temp.claim_one('q');
select rdq.complete(:'task_id', :'claim_token');
select is(pg_temp.found('q'), null, 'its old tasks count only from when it has room');
select rdq.pause_queue('q');
select pg_temp.pass('10 minutes');
select is(pg_temp.found('q'), 'warning: paused for 10 minutes while 2 tasks are due, the oldest for 30 minutes', 'a paused queue counts them');

select rdq.create_queue('stale');
select rdq.resume_lane('stale', n::text) from generate_series(1, 60) n;
select pg_temp.pass('10 minutes');
select is(pg_temp.found('stale'), null, 'turns of empty lanes are no work');
select rdq.submit('stale', 'h', 'x', lane => 'a');
select pg_temp.pass('3 minutes');
select matches(pg_temp.found('stale'), 'waiting for a worker for 3 minutes', 'and hide none');

select rdq.create_queue('full', '{"max_running": 1, "lease": "1 day"}');
select rdq.submit('full', 'h', 'x', lane => l.name) from unnest('{a,a,null,null}'::text[]) l (name);
select pg_temp.claim_one('full');
select pg_temp.pass('10 minutes');
select is(
  pg_temp.found('full'), 'info: 3 tasks are due, the oldest for 10 minutes, while the queue has reached its max_running of 1',
  'a full queue says so');
select lives_ok(d.advice, 'the advice can be pasted') from rdq.doctor() d where d.subject = 'full';

select * from finish();
rollback;
