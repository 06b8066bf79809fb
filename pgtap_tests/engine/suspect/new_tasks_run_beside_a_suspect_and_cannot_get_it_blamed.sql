begin;
\ir ../../helpers/crashes.psql
select plan(8);

-- A crash that no task has caused.
create function pg_temp.power_cut() returns void
language plpgsql
as $$
begin
  perform rdq.claim(null, 'worker-1', 200);
  perform pg_temp.pass('1 hour');
  perform rdq.reclaim(200);
  perform pg_temp.pass('1 hour');
end
$$;

-- After two of these, a poison arrives just as the suspect is tried.
select pg_temp.put('healthy');
select pg_temp.power_cut(), pg_temp.power_cut();
select pg_temp.put('poison');
select is(pg_temp.round(), 2::bigint, 'a new task runs beside a suspect');
select is((pg_temp.last_of('healthy1')).detail - '{lease_expired_at,suspect}'::text[],
  '{"other_tasks": 1, "other_suspects": 0, "suspects_per_worker": 1}', 'if both vanish, rdq does not know which is at fault');
select is(pg_temp.outcome(), 'poison1 VANISHED', 'and finds out');

-- A worker that always has other work.
select rdq.purge(task_id) from rdq.dead;
select pg_temp.put('poison_busy');
select pg_temp.put('stream', 3), pg_temp.round() from generate_series(1, 20);
select is(pg_temp.outcome(), 'poison_busy1 VANISHED', 'a culprit that is never alone dies too');
select is((a.attempt_no, a.detail ->> 'culprit'),
  (4, 'It has vanished 4 times in a row. The last two times, no other task on its worker had vanished before.'::text), 'one attempt later')
from pg_temp.last_of('poison_busy1') a;

select rdq.create_queue('r'), rdq.submit('q', 'h', 'x'), rdq.submit('r', 'h', 'x');
select pg_temp.power_cut(), pg_temp.power_cut();
select rdq.claim('{q}', 'w');
select is(count(*), 0::bigint, 'suspects of different queues are kept apart too') from rdq.claim('{r}', 'w');

select rdq.cancel(task_id) from rdq.tasks where status in ('PENDING', 'IN_FLIGHT');
select pg_temp.put('many', 160), pg_temp.power_cut(), pg_temp.power_cut();
select is(count(*), 20::bigint, 'of 160 suspects a worker gets twenty') from rdq.claim('{q}', 'w', 20);
select rdq.claim('{q}', 'w', 1);
select is(count(*), 20::bigint, 'a claim puts back only a few of the others, and for longer') from rdq.due where due_at > now() + interval '4 seconds';

select * from finish();
rollback;
