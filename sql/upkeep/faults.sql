-- Faults: one queue or run that makes a part of the tick fail, time out or run slowly must not hold up the others.
--
-- So that subject gets a row in rdq.upkeep_fault, and the part leaves it out from then on. Ticks retry it alone, after
-- all other work, until it succeeds; its rollback then undoes nothing else. After a timeout, or if the application has
-- triggers or foreign keys on rdq's tables, each retry waits for a backoff, so that retries take about a tenth of one
-- worker's time. tick.sql defines part and subject.

-- Returns the faults of these queues and of the caller's runs, the oldest first.
create or replace function rdq._faults_in(queues text[]) returns rdq.upkeep_fault[]
language plpgsql
as $$
declare
  fault rdq.upkeep_fault;
  faults rdq.upkeep_fault[] := '{}';
begin
  -- Reads rdq.run only for the fault of a run. This is outside of any part, so a lock timeout would fail the whole
  -- tick.
  for fault in select f.* from rdq.upkeep_fault f order by f.at loop
    if fault.code = '57014' and fault.at = statement_timestamp() then
      -- An earlier tick in this same statement has caught the statement's timeout, which fires only once. Raise it now,
      -- or nothing would end a loop of ticks.
      raise query_canceled using message = fault.message;
    elsif fault.subject = '' or fault.part not in ('redrives', 'runs') then
      continue when fault.subject <> all (queues || ''::text);
    else
      perform from rdq.run r where r.run_id = fault.subject::uuid and rdq._serves_run(r.queues, r.filter, rdq._queue_patterns('upkeep'));
      continue when not found;
    end if;
    faults := faults || fault;
  end loop;
  return faults;
end
$$;

-- Builds the row of rdq.upkeep_fault for work that began at began_at and has just failed. Does not store it.
create or replace function rdq._fault(part text, subject text, began_at timestamptz, code text, message text) returns rdq.upkeep_fault
language sql
as $$
  -- A timeout gets the time of its statement, by which _faults_in() sees whether that statement is still running.
  select
    part, subject, case code when '57014' then statement_timestamp() else rdq._now() end, clock_timestamp() - began_at, code,
    rdq._clip(rdq._kept_message(message), 1024), true
$$;

-- Returns when the backoff after a fault ends. It lasts ten times as long as the failed work took, less a second, and
-- at most five minutes. So a failure within 0.1 s has none.
create or replace function rdq._rests_until(fault rdq.upkeep_fault) returns timestamptz
language sql stable
as $$
  select fault.at + least(10 * fault.took - interval '1 second', '5 minutes')
$$;

-- Stores a fault, in place of an earlier one of its subject or of its whole part. Returns false if it cannot, as in a
-- read-only transaction.
create or replace function rdq._note_fault(fault rdq.upkeep_fault) returns boolean
language plpgsql
as $$
begin
  perform rdq._clear_fault(fault.part, fault.subject), rdq._clear_fault(fault.part, '');
  insert into rdq.upkeep_fault select fault.*;
  return true;
exception when others then
  return false;
end
$$;

-- Deletes a fault, and returns true. Returns null if there is none, or if another tick has locked it for a retry.
create or replace function rdq._clear_fault(part text, subject text) returns boolean
language sql
as $$
  delete from rdq.upkeep_fault f
  where f.ctid = any (array(select o.ctid from rdq.upkeep_fault o where (o.part, o.subject) = ($1, $2) for update skip locked))
  returning true
$$;

-- Tells whether a tick may fire triggers or foreign keys of the application.
create or replace function rdq._fires_host_triggers() returns boolean
language plpgsql stable
as $$
begin
  return exists (
    select from pg_trigger t
    where t.tgrelid = any ('{rdq.task,rdq.attempt,rdq.due,rdq.lease,rdq.dead,rdq.archived,rdq.run,rdq.audit}'::text[]::regclass[])
      and (select p.pronamespace from pg_proc p where p.oid = t.tgfoid) <> to_regnamespace('rdq')
  );
end
$$;

-- Makes deferred constraints immediate. A violation of the application's foreign key then fails only the part that
-- causes it. At the commit, it would undo the whole tick.
create or replace function rdq._undefer_constraints() returns void
language plpgsql
as $$
begin
  set constraints all immediate;
exception when others then
  null;  -- the caller's transaction violates a deferred constraint for now, so all stay deferred
end
$$;

-- For rdq.doctor: reports the stored faults, and the application's foreign keys to rdq's tables, their usual cause.
create or replace function rdq._doctor_faults(patterns text[]) returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  select distinct
    'warning', coalesce(r.verb || ' ' || r.run_id, q.queue, 'upkeep'),
    format('upkeep fails in %s: %s%s', f.part, rdq._one_line(case
      when f.may_log then f.message
      else rdq._shown_message(f.message, coalesce(q.queue, r.filter ->> 'queue'), rdq._whole_in())
    end), ' (' || nullif(f.code, '01000') || ')'),
    'select problems from rdq.tick();  -- is null within five minutes after you remove the cause, such as a foreign key'
  from rdq.upkeep_fault f
  left join rdq.queue q on q.queue = f.subject
  left join lateral (select r.* from rdq.run r where r.settled_at is null and r.run_id::text = f.subject limit 1) r on true
  where case f.subject
    when '' then patterns is null or '%' = any (patterns)
    when q.queue then rdq._permitted(q.queue, patterns)
    when r.run_id::text then rdq._may_see_redrive(r.queues, r.filter, patterns)
  end
  union all
  select
    'warning', c.conrelid::regclass::text,
    format('its foreign key %I refers to %s, and can stop or slow down retention and purges', c.conname, c.confrelid::regclass),
    format('alter table %s drop constraint %I;  -- the column can stay', c.conrelid::regclass, c.conname)
  from pg_constraint c
  where c.contype = 'f' and c.conparentid = 0 and (patterns is null or '%' = any (patterns))
    and (select t.relnamespace from pg_class t where t.oid = c.confrelid) = to_regnamespace('rdq')
$$;
