-- Runs: which ones a tick continues, and how soon again.

-- Returns how soon a run may have more to do, after a step of so many tasks.
create or replace function rdq._next_step_in(run rdq.run, handled bigint) returns interval
language sql
as $$
  select case
    when run.state = 'RUNNING' and run.state_code is null then interval '0'
    when handled > 0 or run.state_code in ('window', 'workers', 'outcomes') and run.backlog > 0 then interval '1 second'
    when run.state_code = 'lanes' and run.sent_at > clock_timestamp() - interval '10 seconds' then interval '1 second'
  end
$$;

-- Tells whether a run takes from a queue that matches patterns. queues are the patterns of the operator who
-- started it.
create or replace function rdq._serves_run(queues text[], filter jsonb, patterns text[]) returns boolean
language sql stable
-- A run stays locked until the transaction of whoever continues it has ended, and that may be left open. So only
-- those who may work in one of its queues continue it, also when that queue has been dropped: the run has to end.
return patterns is null or '%' = any (patterns) or case
  when filter ->> 'queue' is not null then rdq._permitted(filter ->> 'queue', patterns)
  else exists (select from rdq.queue q where rdq._permitted(q.queue, patterns) and rdq._permitted(q.queue, queues))
end;
