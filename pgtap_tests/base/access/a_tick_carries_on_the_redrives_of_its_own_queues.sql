-- Whoever carries a redrive on has it locked until the end of the transaction, and could keep its stop button from others.
begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(11);

select rdq.create_queue(q.name) from unnest('{a,b}'::text[]) q (name);
create role rdq_test_alice;
select rdq.grant_access('rdq_test_alice', 'worker', '{a}');
create role rdq_test_bob;
select rdq.grant_access('rdq_test_bob', 'operator', '{b}');

-- How many dead letters a tick of a role takes up; all is then as it was.
create function pg_temp.taken_up_by(role text) returns text
language plpgsql
as $$
begin
  raise exception using errcode = 'ZZ000', message = pg_temp.as_role(role, 'select redriven from rdq.tick()');
exception when sqlstate 'ZZ000' then
  return sqlerrm;
end
$$;
create function pg_temp.taken_up() returns text[]
language sql
return array[pg_temp.taken_up_by('rdq_test_alice'), pg_temp.taken_up_by('rdq_test_bob')];

select rdq.submit(q.name, 'h', 'x', error => '{"class": "PERMANENT"}') from unnest('{a,b}'::text[]) q (name) cross join generate_series(1, 3);
select is(r.matched, 3::bigint, 'a redrive of one queue')
from rdq.start_run('redrive', '{"queue": "b"}', '{"per_second": 0.001, "slow_start": false}') r;
update rdq.run set next_due_at = now() - interval '1 hour';
-- A paced redrive would wait for a task that has been due for two seconds.
update rdq.due set due_at = now() + interval '1 hour';
select is(pg_temp.taken_up(), '{0,1}', 'is carried on by who may work there');
select rdq.pause_run(r.run_id) from rdq.run r;
select is(pg_temp.taken_up(), '{0,0}', 'paused it is not');
select rdq.cancel_run(r.run_id) from rdq.run r;

select is(r.matched, 5::bigint, 'one of all queues')
from rdq.start_run('redrive', '{"since": "-infinity"}', '{"per_second": 0.001, "slow_start": false}') r;
update rdq.run set next_due_at = now() - interval '1 hour';
update rdq.due set due_at = now() + interval '1 hour';
select is(pg_temp.taken_up(), '{1,1}', 'by everybody');
select is((select t.redriven from rdq.tick() t), 1::bigint, 'and by the owner');
select rdq.cancel_run(r.run_id) from rdq.run r where r.state = 'RUNNING';

set local role rdq_test_bob;
select is(r.matched > 0, true, 'one of all queues of somebody who has one')
from rdq.start_run('redrive', '{"since": "-infinity"}', '{"per_second": 0.001, "slow_start": false}') r;
reset role;
update rdq.run set next_due_at = now() - interval '1 hour';
update rdq.due set due_at = now() + interval '1 hour';
select is(pg_temp.taken_up(), '{0,1}', 'is of that one');

-- Who knows whether somebody will carry it on.
update rdq.run set filter = '{"queue": "b"}', stepped_at = now() - interval '1 hour';
select rdq.runner_seen('r', 'h', rdq.version(), queues => '{a}');
select matches(
  (select d.finding from rdq.doctor() d where d.subject like 'redrive%'), 'no runner was seen', 'a runner of another queue does not');
select rdq.runner_seen('r', 'h', rdq.version(), queues => '{b}');
select is_empty($$ select from rdq.doctor() d where d.subject like 'redrive%' $$, 'one of its own does');

-- Their queue was dropped meanwhile. A tick takes one step of one run.
update rdq.run set filter = '{"queue": "gone"}', state = 'RUNNING', per_second = null, settled_at = null, finished_at = null;
select rdq.grant_access('rdq_test_alice', 'worker', '{*}');
select pg_temp.as_role('rdq_test_alice', 'select from rdq.tick()') from generate_series(1, 10);
select is_empty($$ select from rdq.runs r where r.state = 'RUNNING' $$, 'one whose queue is gone comes to its end');

select * from finish();
rollback;
