-- Runs: chooses those that a tick continues.

create or replace function rdq._continue_runs(verbs text[], max_tasks integer, out handled bigint, out verb text, out again_in interval)
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  patterns constant text[] := rdq._queue_patterns('upkeep');
  id uuid;
  step record;
  tries_left integer := 10;
begin
  handled := 0;
  -- First a redrive that is stopped, to count the tasks that have ended.
  perform rdq._advance(s.run_id, max_tasks)
  from (
    select r.run_id
    from rdq.run r
    where r.settled_at is null and r.state <> 'RUNNING' and r.verb = any (verbs) and rdq._serves_run(r.queues, r.filter, patterns)
      and (select o.redrive_id from rdq.redriven o where o.redrive_id = r.run_id and o.outcome is not null limit 1) is not null
    order by random()
    limit 1
    for update skip locked
  ) s;
  -- Then those that run, until one gets on. Only one may in a transaction: each locks its tickets in the order of
  -- ids, and two of them together would not.
  foreach id in array array(
    select r.run_id
    from rdq.run r
    where r.settled_at is null and r.state = 'RUNNING' and r.verb = any (verbs) and rdq._serves_run(r.queues, r.filter, patterns)
    -- Runs of different queues have the same chance, however many of them each queue has.
    order by row_number() over (partition by r.queues, r.filter ->> 'queue' order by random()), random()
  ) loop
    step := rdq._advance(id, max_tasks);
    continue when step.handled is null;
    handled := step.handled;
    verb := (step.run).verb;
    again_in := least(again_in, case
      when (step.run).state = 'RUNNING' and (step.run).state_code is null then interval '0'
      when handled > 0 or (step.run).state_code in ('window', 'workers', 'outcomes') and (step.run).backlog > 0 then interval '1 second'
      when (step.run).state_code = 'lanes' and (step.run).sent_at > clock_timestamp() - interval '10 seconds' then interval '1 second'
    end);
    tries_left := tries_left - 1;
    exit when handled > 0 or again_in = '0' or tries_left = 0;
  end loop;
end
$$;

comment on function rdq._continue_runs(text[], integer) is
'Does a step of one running run of these verbs, chosen at random among those of the caller''s queues. If that one has to wait, it tries
others. Returns how many tasks it handled, and how soon there may be more to do.';

create or replace function rdq._serves_run(queues text[], filter jsonb, patterns text[]) returns boolean
language sql stable
-- A run stays locked until the transaction of whoever continues it has ended, and that may be left open. So only
-- those who may work in one of its queues continue it, also when that queue has been dropped: the run has to end.
return patterns is null or '%' = any (patterns) or case
  when filter ->> 'queue' is not null then rdq._permitted(filter ->> 'queue', patterns)
  else exists (select from rdq.queue q where rdq._permitted(q.queue, patterns) and rdq._permitted(q.queue, queues))
end;

comment on function rdq._serves_run(text[], jsonb, text[]) is
'Tells whether a run takes from a queue that matches patterns. queues are the patterns of the operator who
started it.';
