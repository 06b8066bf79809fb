-- Upkeep: tells a worker when to tick next, and whether it may stop if it runs until idle. So workers in any language
-- need no rules of their own for this.

create or replace function rdq.upkeep(queues text[] default null, spare interval default null)
returns table (reclaimed bigint, given_up bigint, redriven bigint, purged bigint, problems text[], again_in interval)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  batch constant integer := 1000;
  -- Retention has a backlog every hour, and the idle parts of a tick cost a quarter as much as one of its batches.
  -- So it does several, within a time for which a worker's claims can wait.
  retain_for constant interval := '40 ms';
  t constant record := rdq._do_tick(batch, queues, spare, retain_until => clock_timestamp() + retain_for);
begin
  return query
  select t.reclaimed, t.given_up, t.redriven, t.purged, t.problems, greatest(
    case
      when greatest(t.reclaimed, t.given_up, t.redriven, t.purged) >= batch then interval '0'
      -- The jitter keeps workers that have started together from ticking at the same moments.
      else least(t.redrive_in, t.other_in, rdq._next_look_in(), rdq._jittered('5 seconds', 0.2))
    end,
    -- If this tick has lost more than 100 ms to faults, wait twice that long, so that most of the time goes to claims.
    (select least(2 * sum(f.took), '10 s') from rdq.upkeep_fault f where f.at = rdq._now() having sum(f.took) > '100 ms')
  );
end
$$;

comment on function rdq.upkeep(text[], interval) is
'Does an `rdq.tick`, and says in `again_in` when to call it next: at once while there is a backlog, in a second while a
redrive has tasks waiting, a probe is out or an old snapshot slows claims, and otherwise in about five seconds. After a
slow failure, it is up to ten. Retention goes on beyond the tick''s 1,000 tasks if that is quick. Go on claiming and
reporting between the calls.

Errors: RD001, RD002, RD007.';

create or replace function rdq.is_idle(queues text[], spare interval default null) returns boolean
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '2s'
as $$
declare
  -- A task that is due within this time counts as work. Otherwise a worker would be idle between any two tasks of a
  -- lane or a redrive that has a rate.
  margin constant interval := '1 second';
  began_at constant timestamptz := clock_timestamp();
  chosen text[];
  is_delayed boolean;
begin
  if rdq.next_due_at(queues) <= clock_timestamp() + margin then
    return false;
  end if;
  chosen := rdq._chosen_queues(queues, 'upkeep');
  is_delayed := rdq._await_redrives(chosen);
  -- Tick before the last look at the queues, because a redrive or an expired lease may bring more work.
  if (select t.redriven > 0 or t.redrive_in = '0' from rdq._do_tick(1000, queues, spare) t) then
    return false;
  elsif rdq._continue_passed_over(chosen, began_at) then
    return false;
  end if;
  return not is_delayed and coalesce(rdq.next_due_at(queues) > clock_timestamp() + margin, true);
end
$$;

comment on function rdq.is_idle(text[], interval) is
'Tells a worker that runs until idle whether it may stop. Call it when you hold no task and a claim has found none, and
go on claiming if it returns false.

It does an `rdq.tick`, and returns true if no redrive had a task to send, and no task of the queues can start
within a second. So it does not wait for later retries, paused queues, stopped lanes, rates of one a second or less, or
the tasks of other workers. `queues` and `spare` are those of `rdq.claim`.

Errors: RD001, RD002, RD007.';

-- Tells whether a run can send tasks to one of these queues.
create or replace function rdq._may_send_to(run rdq.run, queues text[]) returns boolean
language sql immutable
return (coalesce(run.to_queue, run.filter ->> 'queue') collate "C" = any (queues)) is not false;

-- A tick tries only some of the running redrives, and these may all be waiting. So this does a step of each other one
-- that can send to these queues, and returns true as soon as one has sent a task or has more to do at once.
create or replace function rdq._continue_passed_over(queues text[], tick_began_at timestamptz) returns boolean
language plpgsql
as $$
declare
  patterns constant text[] := rdq._queue_patterns('upkeep');
  passed_id uuid;
  step record;
begin
  for passed_id in
    select r.run_id
    from rdq.run r
    where r.settled_at is null and r.state = 'RUNNING' and r.verb = 'redrive' and r.stepped_at < tick_began_at
      and rdq._serves_run(r.queues, r.filter, patterns) and rdq._may_send_to(r, _continue_passed_over.queues)
      -- Leave what the tick has left on purpose.
      and rdq._holding_subscription() is null
      and not exists (
        select from rdq.upkeep_fault f where f.part = 'redrives' and f.subject in ('', r.run_id::text)
      )
  loop
    step := rdq._advance(passed_id, 1000);
    if step.handled > 0 or rdq._next_step_in(step.run, step.handled) = '0' then
      return true;
    end if;
  end loop;
  return false;
exception when lock_not_available then
  return false;  -- somebody has locked a whole table, which the tick reports
end
$$;

-- Waits for the running redrives that the caller may continue, and locks them. Otherwise the tick of is_idle() would
-- skip a redrive that another session is continuing, and miss the tasks that it sends.
--
-- Returns true if the worker should stay, because a redrive that can send to these queues is merely slow: its lock was
-- not free in time, or ticks have set it aside for a backoff.
create or replace function rdq._await_redrives(queues text[]) returns boolean
language plpgsql
-- Runs with the lock_timeout of is_idle().
as $$
declare
  -- Runners cancel a tick after 20 seconds. So if a run has been locked for longer than this, somebody has left a
  -- transaction open, and the worker does not stay for it.
  longest_step constant interval := '30 seconds';
  patterns constant text[] := rdq._queue_patterns('upkeep');
  running uuid[];
  -- The run whose lock we wait for, or did not get.
  busy_id uuid;
begin
  running := array(
    select r.run_id
    from rdq.run r
    where r.settled_at is null and r.state = 'RUNNING' and r.verb = 'redrive'
      and rdq._serves_run(r.queues, r.filter, patterns)
    order by r.run_id
  );
  begin
    foreach busy_id in array running loop
      perform from rdq.run r where r.run_id = busy_id for update;
    end loop;
    busy_id := null;
  exception when lock_not_available then
    null;  -- busy_id keeps its value
  end;
  return exists (
    select
    from rdq.run r
    -- Code 01000: _try_part() has found the run's step slow, and a tick continues it after a backoff.
    left join rdq.upkeep_fault slow on slow.subject = r.run_id::text and slow.code = '01000'
    where r.run_id = any (running)
      and rdq._may_send_to(r, _await_redrives.queues)
      and greatest(rdq._rests_until(slow), case when r.run_id = busy_id then r.stepped_at end)
        > clock_timestamp() - longest_step
  );
exception when lock_not_available then
  return false;  -- somebody has locked a whole table, which the tick reports
end
$$;
