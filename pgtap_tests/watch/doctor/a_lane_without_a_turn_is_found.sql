begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/doctor.psql
select plan(6);

select rdq.create_queue('q', '{"lane_max_running": 1, "lease": "1 day"}');
select rdq.submit('q', 'h', 'x', lane => 'full') from generate_series(1, 60);
select pg_temp.claim_one('q');
select rdq.submit('q', 'h', 'x', lane => 'a') as id \gset
delete from rdq.turn;
select pg_temp.pass('10 minutes');
select is(
  pg_temp.found('q'),
  'error: lane "a" has no turn, so workers do not see it, though nothing blocks it and a task has been due for 10 minutes',
  'it is found behind a full lane, which needs no turn');
select lives_ok(d.advice, 'the advice can be pasted') from rdq.doctor() d where d.subject = 'q';
select is(pg_temp.found('q'), null, 'and gives it a turn');
select is((pg_temp.claim_one('q')).task_id, :'id', 'so its task runs');

select rdq.submit('q', 'h', 'x', lane => n::text) from generate_series(1, 120) n;
delete from rdq.turn;
select pg_temp.pass('10 minutes');
select matches(pg_temp.found('q', deep => true), 'at least 119 other lanes', 'the deep check looks at all lanes');
select rdq.alter_queue('q', '{"lane_max_running": 2}');
select is(pg_temp.found('q'), null, 'after a change of settings, the next claim gives each a turn');

select * from finish();
rollback;
