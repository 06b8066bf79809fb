begin;
\ir ../../helpers/standing.psql
select plan(17);

select pg_temp.die(8, lane => 'a'), pg_temp.die(9, lane => 'b'), pg_temp.die(7);
select is(pg_temp.stands('a'), 'ONGOING still_failing', 'tasks have just died');
select pg_temp.pass('2 hours');
select is(pg_temp.stands('a'), 'UNKNOWN silent', 'then nothing runs');
select pg_temp.again(1, 'a', 'E'), pg_temp.again(1, 'b');
select is(pg_temp.stands('a'), 'ONGOING task_failed', 'a redriven task fails as before');
select is(pg_temp.stands('b'), 'OVER task_succeeded', 'one succeeds in another lane');
select pg_temp.rows_are(
  $$ select lane, dead_letters, retrying, at_least, lanes from standing $$,
  $$ values ('a', 8, 0, false, 3), (null, 7, 0, false, 3), ('b', 8, 0, false, 3) $$,
  'the worst lanes come first');

select pg_temp.succeed(null, 'v2'), pg_temp.again(3, null, 'Other', 'v2', null), pg_temp.succeed(null, 'v2');
select is(s.summary, 'the fix has failed: 3 of 3 tasks that ran again under v2 failed', 'of another cause, while others succeed')
from standing s where s.lane is null;
select pg_temp.again(2, 'a', 'E', 'v2'), pg_temp.again(2, 'a', null, 'v2');
select is(s.summary, 'the fix has failed: 2 of 4 tasks that ran again under v2 failed', 'a fix for some is none') from standing s where s.lane = 'a';
select pg_temp.again(6, 'a', 'E', 'v2');
select is(pg_temp.stands('a'), 'FIX_FAILED fix_failed', 'a second try does not make the version old');
select pg_temp.succeed('elsewhere', 'v3');
select is(pg_temp.stands('a'), 'UNKNOWN version_unproven', 'the next version is a reason to try');
select pg_temp.again(6, 'a', null, 'v3');
select is(pg_temp.stands('a'), 'OVER task_succeeded', 'a lane that is repaired keeps its row');

insert into rdq.attempt (task_id, attempt_no, life, queue, outcome, error_class, error_type, code_version, started_at, finished_at, lane_id, extra)
select d.task_id, 2, 0, 'q', 'FAILED', 'AMBIGUOUS', 'Other', 'v3', clock_timestamp(), clock_timestamp(), d.lane_id, 'probe'
from rdq.dead d where d.lane_id = rdq._lane_id('q', 'b') order by d.task_id desc limit 1;
select is(pg_temp.stands('b'), 'FIX_FAILED fix_failed', 'a probe fails under a new version');
select pg_temp.again(1, 'b', null, 'v3');
select is(pg_temp.stands('b'), 'OVER task_succeeded', 'which the next success outweighs');
select pg_temp.take_out(d.task_id) from rdq.dead d where d.lane_id = rdq._lane_id('q', 'b') limit 1;
select is((s.dead_letters, s.retrying)::text, '(7,0)', 'a letter that is out counts as dead') from standing s where s.lane = 'b';
select is_empty($$ select from rdq.failures f where f.lane = 'b' and f.redrive_id is not null $$, 'and belongs to no redrive');

select pg_temp.stumble(3, lane => 'c');
select is((s.standing, s.dead_letters, s.retrying)::text, '(ONGOING,0,3)', 'tasks that only retry') from standing s where s.lane = 'c';
select rdq.retry_now(t.id) from rdq.task t where t.lane = 'c';
select pg_temp.work();
select is(pg_temp.stands('c'), 'OVER task_succeeded', 'and then succeed');
select throws_ok($$ select rdq.cause_standing('{"queue": "q"}') $$, 'RD002', 'filter names no cause', 'a cause is needed');

select * from finish();
rollback;
