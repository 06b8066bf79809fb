begin;
\ir ../../helpers/lanes.psql
select plan(7);

create temporary view found as select * from rdq.doctor() where finding like '%still runs%';
create function pg_temp.time_out(name text) returns void
language sql
as $$
  select pg_temp.start(lease => '1 hour');
  select pg_temp.report(name, '{"type": "Late", "still_running": true}');
$$;

select rdq.alter_queue('q', '{"max_attempts": 1}');
select rdq.submit('q', 'h', 'a1', lane => 'a'), pg_temp.time_out('a1');
select is_empty('table found', 'a handler that holds nothing is not mentioned');
savepoint free;
select rdq.alter_queue('q', '{"max_running": 1}');
select matches((select finding from found), 'holds its place in the full queue$', 'one that fills its queue is');
select rdq.set_lane('q', 'a', '{"max_running": 1}');
select matches((select finding from found), 'holds its place in its lane$', 'and one that fills its lane');
rollback to free;

select rdq.submit('q', 'index', 'k1', dedupe_key => 'k'), pg_temp.time_out('k1'), rdq.submit('q', 'index', 'k2', dedupe_key => 'k');
select matches(severity || ' ' || finding, format('^info handler index of task %s still runs on tester, .* holds its dedupe key$', pg_temp.id('k1')),
  'the holder of a key is named, although its task is dead')
from found;
select is(detail -> 'stopping', jsonb_build_object('task_id', pg_temp.id('k1'), 'handler', 'index', 'runner', 'tester'), 'also to the next task')
from rdq.why_waiting(pg_temp.id('k2'));
select pg_temp.pass('2 minutes');
select is((select severity from found), 'warning', 'after a minute it is a warning');
select rdq.release(array[task_id], array[claim_token]) from rdq.stopping;
select is_empty('table found', 'until the handler has ended');

select * from finish();
rollback;
