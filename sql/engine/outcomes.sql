-- Outcomes: the engine leaves a note of what has ended, and a tick reads it once (incidents/observations.sql). Notes are only added, so
-- nobody waits for anybody. A first attempt that succeeds leaves none, and nor does a snooze.
--
--   kind            its tasks                                       errors         ticket_at
--   FAILED          have failed, and wait for a retry               hashed types   the last due time
--   EXTRA           have failed an extra attempt
--   SUCCEEDED       have succeeded after earlier attempts
--   a dead reason   have died; _bury() writes these                 fingerprints   the first time of death
--   SEEN            have run before there were notes                fingerprints, of those that are dead
--   MOVED, ADOPTED  likewise, and are for recovery. If adopted, a refusal is known to count.

-- Leaves a note in each queue of some tasks.
create or replace function rdq._note_outcomes(kind text, tickets rdq._ticket[], errors text[] default null) returns void
language plpgsql
as $$
begin
  insert into rdq.outcome (queue, at, kind, ticket_at, task_ids, lane_ids, errors)
  select t.queue, clock_timestamp(), _note_outcomes.kind, max(t.due_at), array_agg(t.task_id), array_agg(t.lane_id),
    array_agg(hashtext(t.error)::text)
  from unnest(errors, tickets) t (error)
  group by t.queue;
end
$$;

-- Leaves notes of tasks whose last attempts have none.
create or replace function rdq._note_again(queue text, kind text, task_ids uuid[]) returns void
language sql
as $$
  insert into rdq.outcome (queue, at, kind, ticket_at, task_ids, errors)
  select _note_again.queue, clock_timestamp(), _note_again.kind, min(d.dead_at), array_agg(g.id), array_agg(d.fingerprint)
  from unnest(task_ids) with ordinality g (id, place)
  left join lateral (select d.dead_at, d.fingerprint from rdq.dead d where d.task_id = g.id limit 1) d on true
  group by g.place / 200
$$;
