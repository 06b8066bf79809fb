begin;
\ir ../helpers/recovery.psql
select plan(26);

create function pg_temp.cancel(filter jsonb default '{}', max_tasks integer default 1000) returns bigint
language sql
return (select r.matched from rdq.start_run('cancel', '{"queue": "q"}' || filter, max_tasks => max_tasks) r);

-- The calls that the partner gets after its return, and the letters that are cancelled by then.
create function pg_temp.outcome() returns text
language plpgsql
as $$
declare
  calls integer;
begin
  delete from outage;
  calls := pg_temp.live('6 minutes', 2);
  return format('%s sent, %s cancelled', calls, (select count(*) from rdq.dead d where d.reason = 'CANCELLED'));
end
$$;

select pg_temp.down();
savepoint empty;
select pg_temp.put('a', 3), pg_temp.work();
select is(count(*), 3::bigint, 'letters are tried for three days, also before a tick has seen them')
from rdq.recovering_tasks r join rdq.dead d using (task_id) where r.recover_until = d.dead_at + '72 hours';
select rdq.cancel(r.task_id) from rdq.recovering_tasks r;
select is_empty('select from rdq.recovering_tasks', 'until they are cancelled');
select is(pg_temp.outcome(), '0 sent, 3 cancelled', 'then they stay dead');
select throws_ok('select rdq.cancel(task_id) from rdq.dead', 'RD004', null, 'and cannot be cancelled twice');

rollback to empty;
select rdq.submit('q', 'h', 'x', give_up_at => now() + '1 hour'), pg_temp.work();
select is(array_agg(r.recover_until), array[now() + '1 hour'], 'a deadline ends the trying sooner') from rdq.recovering_tasks r;
create role rdq_test_viewer;
select rdq.grant_access('rdq_test_viewer', 'viewer', '{r}');
set local role rdq_test_viewer;
select count(*) as seen from rdq.recovering_tasks \gset
reset role;
select is(:seen, 0, 'a viewer of another queue sees none');

rollback to empty;
select pg_temp.down(422), pg_temp.lose('a');
select throws_ok('select rdq.cancel(task_id) from rdq.dead', 'RD004', null, 'a letter that recovery never takes is refused');
select is(c.left_out, '{"dead": 1}', 'or left out') from rdq.start_run('cancel', task_ids => array(select task_id from rdq.dead)) c;
select pg_temp.up(), pg_temp.lose('c'), pg_temp.down(404), pg_temp.lose('b');
select is_empty('select from rdq.recovering_tasks', 'one 404 is not tried');
select is(p.matched, 1::bigint, 'the state dead selects no more') from rdq.preview_run('cancel', '{"queue": "q", "states": ["dead"]}') p;
select is(pg_temp.cancel('{"states": ["dead"]}'), 1::bigint, 'but it may yet be, so a cancel takes it');

rollback to empty;
select pg_temp.lose('a', 3), pg_temp.pass('20 seconds');
savepoint dead;
select is(p.states || jsonb_build_object('in', p.groups -> 0 -> 'count'), '{"dead": 3, "in": 3}', 'a preview has them, with their cause')
from rdq.preview_run('cancel', '{"queue": "q"}') p;
select is(pg_temp.cancel('{"lane": "b"}') + pg_temp.cancel('{"states": ["waiting", "running"]}'), 0::bigint, 'the filter applies');
select is(pg_temp.cancel(jsonb_build_object('since', min(d.dead_at))), 0::bigint, 'and its times are those of the submit') from rdq.dead d;
select is((c.done, c.matched)::text, '(2,3)', 'a filter takes them') from rdq.start_run('cancel', '{"queue": "q"}', max_tasks => 2) c;
select is(c.done, 1::bigint, 'and so do ids') from rdq.start_run('cancel', task_ids => array(select task_id from rdq.dead)) c;

rollback to dead;
select rdq.stop_recovery('q', pg_temp.cause('http.502'));
select is_empty('select from rdq.recovering_tasks', 'a stopped cause is not tried');
select is(pg_temp.cancel(), 3::bigint, 'but it may be resumed, so a cancel takes it');

rollback to dead;
select pg_temp.tick(), pg_temp.start();
select is(count(*) filter (where r.status = 'IN_FLIGHT'), 1::bigint, 'a probe is tried') from rdq.recovering_tasks r;
select pg_temp.cancel('{"states": ["waiting", "retrying"]}');
select is(pg_temp.outcome(), '0 sent, 3 cancelled', 'and cancelled with the others');
select is(count(*), 3::bigint, 'none has died twice') from event e where e.handler = 'dead';

rollback to dead;
select rdq.pause_queue('q'), rdq.start_run('redrive', '{"queue": "q"}');
select pg_temp.cancel(), rdq.resume_queue('q');
select is(pg_temp.outcome(), '0 sent, 3 cancelled', 'an earlier redrive does not send them either');

rollback to empty;
select pg_temp.put('a', 3), pg_temp.cancel(max_tasks => 1), pg_temp.work();
select is(pg_temp.outcome(), '0 sent, 3 cancelled', 'a task that dies while a cancel is under way does not escape');

rollback to empty;
select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}');
select pg_temp.lose('a', 3), pg_temp.down(422), pg_temp.lose('b', 3);
select is(string_agg(r.lane, ''), 'aaa', 'parked letters are tried if their head is') from rdq.recovering_tasks r;
select is(pg_temp.cancel(max_tasks => 1), 3::bigint, 'a cancel takes only those');
select is(pg_temp.outcome(), '0 sent, 3 cancelled', 'also after it has taken their head');

select * from finish();
rollback;
