begin;
\ir ../../helpers/recovery.psql
\ir ../../helpers/ahead.psql
select plan(7);
set local client_min_messages = warning;

-- How many tasks of q are due, and how many of them may wait.
create function pg_temp.due_and_waiting() returns bigint[]
language plpgsql
as $$
declare
  due constant bigint := (select count(*) from rdq.due d where d.queue = 'q' and d.due_at <= clock_timestamp());
begin
  return array[due, (select count(*) from rdq.claim_ahead('{q}', 'w', 100))];
end
$$;

-- With this budget, only the way in which they were sent keeps the tasks from waiting.
select pg_temp.down(), pg_temp.lose('_', 30), rdq.alter_queue('q', '{"max_attempts": 100}');
select is(pg_temp.letters(), 30::bigint, 'an outage has left dead letters');

select pg_temp.up(), pg_temp.pass('1 hour'), pg_temp.tick(), pg_temp.pass('1 minute');
select is(pg_temp.due_and_waiting(), '{1,0}', 'the probe does not wait');
select pg_temp.work(), pg_temp.tick(), pg_temp.pass('1 minute');
select pg_temp.due_and_waiting() as sent \gset
select ok((:'sent'::bigint[])[1] > 0 and (:'sent'::bigint[])[2] = 0, 'nor do the letters that follow it: ' || :'sent');
select pg_temp.live('1 minute', 5);
select is(pg_temp.letters(), 0::bigint, 'they are delivered by plain claims');

select rdq.alter_queue('q', '{"recover": false}'), pg_temp.put('_', 30), pg_temp.start();
select rdq.fail(task_id, claim_token, 'E', error_class => 'PERMANENT') from rdq.lease;
select rdq.start_run('redrive', '{"queue": "q", "states": "dead"}', '{"slow_start": true}'), pg_temp.pass('1 minute');
select pg_temp.due_and_waiting() as sent \gset
select ok((:'sent'::bigint[])[1] > 0 and (:'sent'::bigint[])[2] = 0, 'the tasks of a slow start do not wait: ' || :'sent');
select pg_temp.live('1 minute', 5);

select pg_temp.put('_', 30), pg_temp.start();
select rdq.fail(task_id, claim_token, 'E', error_class => 'TRANSIENT') from rdq.lease;
select rdq.start_run('redrive', '{"queue": "q", "states": "retrying"}', '{"slow_start": true}'), pg_temp.pass('1 minute');
select pg_temp.due_and_waiting() as sent \gset
select ok((:'sent'::bigint[])[1] > 0 and (:'sent'::bigint[])[2] = 0, 'nor do the retries that one brings forward: ' || :'sent');
select pg_temp.live('1 minute', 5), pg_temp.put('_', 3);
select is(pg_temp.due_and_waiting(), '{3,3}', 'new tasks of the queue do');

select * from finish();
rollback;
