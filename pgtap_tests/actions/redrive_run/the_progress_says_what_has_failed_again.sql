begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
\ir ../../helpers/failing_queue.psql
select plan(18);

select pg_temp.die(8);
-- As an older rule has left them.
update rdq.dead set fingerprint = 'cafecafecafecafe';
update rdq.death_count set fingerprint = 'cafecafecafecafe';
select run_id as id from rdq.start_run('redrive', '{"fingerprint": "cafecafecafecafe"}', '{"slow_start": false}', max_tasks => 5) \gset
select rdq.pause_run(:'id');
select is(
  (p.cause, p.setback, p.retrying, p.next_attempt_at, p.failures)::text, '("KeyError in charge: no amount",,0,,[])',
    'it names its cause, and nothing has failed yet')
from rdq.run_status(:'id') p;

select pg_temp.work(5, 'KeyError');
select is(p.setback, '5 of 5 failed again: KeyError, the same cause', 'the cause is the same, whatever fingerprint was stored')
from rdq.run_status(:'id') p;
select is(p.next_attempt_at, (select min(d.due_at) from rdq.due d), 'it says when the next attempt is')
from rdq.run_status(:'id') p;
select is(
  p.failures #- '{0,fingerprint}',
  jsonb_build_array(jsonb_build_object(
    'error_type', 'KeyError', 'message', 'no amount', 'dead', false, 'same_cause', true, 'count', 5,
    'task_ids', array(select d.task_id from rdq.due d order by 1))),
  'and names the tasks')
from rdq.run_status(:'id') p;

update rdq.due set due_at = clock_timestamp();
select pg_temp.work(1, null), pg_temp.work(1, 'A', 'PERMANENT'), pg_temp.work(1, 'B', 'PERMANENT'), pg_temp.work(1, 'C', 'PERMANENT');
select is(
  p.setback, '4 of 5 failed again, and 3 of them died: KeyError, the same cause (1), and A, B and more, other causes (3)',
  'a success does not count, and deaths do')
from rdq.run_status(:'id') p;
select rdq.cancel(d.task_id) from rdq.due d;
select rdq.start_run('purge', '{"error_type": "C"}');
select is(p.setback, '3 of 5 died again: A, B, other causes, judging by 2 of them', 'what was cancelled or purged tells nothing')
from rdq.run_status(:'id') p;

select is(rdq.cause_name('{"fingerprint": "cafecafecafecafe", "message": "other"}'), 'KeyError in charge',
  'a message that the filter does not select is not shown');
select rdq.cancel_run(:'id');
select rdq.start_run('purge', '{"queue": "q"}');
select is(p.cause, 'KeyError in charge', 'the cause has a name when its dead letters are gone') from rdq.run_status(:'id') p;
select is(rdq.cause_name(f.filter), null, 'no name for ' || coalesce(f.filter::text, 'null'))
from unnest(array['{"queue": "q"}', '[1]', null]::jsonb[]) f (filter);

-- A deadline that passes before the first attempt.
select pg_temp.die(1);
select run_id as id from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}') \gset
update rdq.due set give_up_at = clock_timestamp();
select rdq.tick();
select is(p.setback, '1 of 1 died again: DEADLINE, another cause', 'an earlier failure is not taken for a new one')
from rdq.run_status(:'id') p;
select rdq.start_run('purge', '{"queue": "q"}');

-- Handed over without a stack.
select pg_temp.die(2);
select run_id as id from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}') \gset
select rdq.fail(c.task_id, c.claim_token, 'KeyError', m.message, E'Traceback (most recent call last):\n  File "/app/shop.py", line 3, in charge\n')
from unnest('{no amount, no currency}'::text[]) m (message)
cross join lateral rdq.claim('{q}', m.message, 1) c;
select is(p.setback, '2 of 2 failed again: KeyError, the same cause (1), and KeyError, another cause (1)',
  'a stack alone does not make another cause')
from rdq.run_status(:'id') p;
select rdq.cancel(d.task_id) from rdq.due d;
select rdq.start_run('purge', '{"queue": "q"}');

select rdq.create_queue('secret');
select pg_temp.create_role('viewer', '{q}');
select pg_temp.die(10);
select run_id as id from rdq.start_run('redrive', '{"queue": "q"}', '{"to_queue": "secret"}') \gset
select pg_temp.work(5, 'Hidden', 'PERMANENT', 'secret'), pg_temp.work(5, 'Hidden', 'TRANSIENT', 'secret');
select is(pg_temp.ticked(:'id'), 'HALTED: 10 of 10 tried tasks failed again: another cause', 'a halt names no error of another queue');
select is(
  pg_temp.as_role('rdq_test_viewer', format('select setback || failures::text from rdq.run_status(%L)', :'id')),
  '5 of 10 died again[]', 'nor does the progress, to a viewer of the first');
select is(
  pg_temp.as_role('rdq_test_viewer', format('select rdq.cause_name(%L) is null', jsonb_build_object('fingerprint', d.fingerprint))),
  'true', 'nor the name of its cause')
from rdq.dead d where d.queue = 'secret' limit 1;

select pg_temp.die(1100);
select run_id as id from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}', max_tasks => 1100) \gset
select pg_temp.work(550, 'KeyError'), pg_temp.work(550, 'KeyError');
select is(p.setback, 'at least 1000 of 1100 failed again: KeyError, the same cause, judging by 100 of them', 'of many it reads a part')
from rdq.run_status(:'id') p;
select throws_ok('select rdq.run_status(gen_random_uuid())', 'RD003', null, 'an unknown redrive is refused');

select * from finish();
rollback;
