begin;
\ir ../../helpers/recovery.psql
select plan(9);

create function pg_temp.stands(error_type text, lane text) returns text
language sql
return (
  select s.finding || coalesce(substring(s.summary from ' [0-9]+ of [0-9]+'), '')
  from rdq.cause_standing(jsonb_build_object('queue', 'q', 'lane', lane, 'fingerprint', rdq.fingerprint('h', error_type, null))) s
);

select pg_temp.down(), pg_temp.lose('a', 30), pg_temp.live('5 minutes'), pg_temp.live('5 minutes', version => 'v2');
select is(pg_temp.stands('http.502', 'a'), 'task_failed', 'a probe fails after a deploy');

select pg_temp.up(), pg_temp.pass('10 minutes'), pg_temp.tick(), pg_temp.work(version => 'v2'), pg_temp.down(), pg_temp.tick();
select cmp_ok(pg_temp.work(version => 'v3'), '>', 1, 'a probe succeeds, and its run meets the outage again');
select is(pg_temp.stands('http.502', 'a'), 'task_failed', 'which is no failed fix either');

select pg_temp.up(), pg_temp.live('1 hour', 2, 'v3');
select matches(pg_temp.said('cause_over'), '30 of 30 delivered', 'the chat hears of the end');

-- From here on, people redrive, and a task has retries.
select rdq.alter_queue('q', '{"recover": null, "max_attempts": 3, "ladder": ["1 minute"]}');
select pg_temp.down(), pg_temp.put('b', 5), pg_temp.live('2 minutes', 3);
select rdq.redrive(d.task_id) from rdq.dead d limit 1;
select pg_temp.live(), pg_temp.live('2 minutes', 2, 'v2');
select is(pg_temp.stands('http.502', 'b'), 'task_failed', 'a redriven task retries through a deploy');
select pg_temp.up(), pg_temp.put('b'), pg_temp.live('2 minutes', 2, 'v2');
select matches(pg_temp.said('cause_over'), 'works again in queue q, lane b', 'and a success of any other task ends the outage');

select pg_temp.down(422), pg_temp.lose('c', 3), pg_temp.down();
select rdq.redrive(d.task_id) from rdq.dead d where d.error_type = 'http.422';
select pg_temp.live(version => 'v2');
select is(pg_temp.stands('http.422', 'c'), 'task_failed', 'the fix for a bug meets an outage');
select pg_temp.down(422), pg_temp.live('2 minutes', version => 'v2');
select is(pg_temp.stands('http.422', 'c'), 'fix_failed 3 of 3', 'and then the bug, which counts for each task');

select pg_temp.down(404), pg_temp.lose('d');
select rdq.redrive(d.task_id) from rdq.dead d where d.error_type = 'http.404';
select pg_temp.live(version => 'v2');
select is(pg_temp.stands('http.404', 'd'), 'fix_failed 1 of 1', 'a wrong address is still wrong after a deploy and a redrive');

select * from finish();
rollback;
