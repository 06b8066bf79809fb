-- Handoff: an exchange goes on with the strict lanes whose tasks it has just reported, and writes no turns for them.
--
-- If nothing else waits, the next head takes the place of the lease that has ended. That needs no gate: every other
-- claim sees either the old lease or the new one, and so starts nothing there. A lane that is empty loses its gate at once.
-- Any other lane gets its turn, at the end of the line.
--
-- due_by_seq keeps the entries of finished tasks until a vacuum, so a run of handoffs searches from the ended lease onwards.
-- A slow submit, a redrive or an import may add an earlier task, but leaves a turn. So the first handoff marks the gate
-- and then searches from the beginning, and a claim that uses up a turn removes the mark. While the lane has the mark and no
-- turn, it has no ticket below its first lease.
--
-- These functions run with the settings of exchange(), and only at READ COMMITTED.

create or replace function rdq._take_after(
  leases rdq.lease[],
  queues text[],
  due_froms timestamptz[],
  max_tasks integer,
  others_wait boolean
) returns rdq.due[]
language plpgsql
as $$
declare
  moment constant timestamptz := clock_timestamp();
  owed rdq.lease[] := leases;
  tickets rdq.due[] := '{}';
  settings rdq.queue;
  lane_ids uuid[];
  seqs bigint[];
  unmarked uuid[];
begin
  for settings in select q.* from rdq.queue q where q.queue = any (queues) and rdq._is_only_ordered(q) loop
    if not others_wait and cardinality(leases) <= max_tasks then
      select array_agg(l.lane_id), array_agg(case when g.is_marked then l.seq end), array_agg(l.lane_id) filter (where not g.is_marked)
      into lane_ids, seqs, unmarked
      -- A claim that began before the lane was strict may have added a second lease.
      from (select l.lane_id, min(l.seq) as seq from unnest(leases) l where l.queue = settings.queue group by l.lane_id) l
      cross join lateral (select g.tat is not null as is_marked from rdq.gate g where g.lane_id = l.lane_id and rdq._is_blank(g) limit 1) g
      where (select o.lane_id from rdq.lane o where o.lane_id = l.lane_id) is null
        -- Tasks without a lane have no turns, and must not starve either.
        and (
          select true
          from unnest(queues, due_froms) w (queue, due_from)
          where (
            select d.due_at
            from rdq.due d
            where d.queue = w.queue and d.lane_id is null and d.due_at between w.due_from and moment
            order by d.due_at
            limit 1
          ) is not null
          limit 1
        ) is null;
      if unmarked is not null then
        update rdq.gate g
        set tat = '-infinity'
        where g.lane_id = any (array(
          select o.lane_id from rdq.gate o where o.lane_id = any (unmarked) and o.tat is null for update skip locked
        ));
      end if;
      if lane_ids is not null then
        tickets := tickets || (rdq._take_heads(settings, lane_ids, seqs, moment)).tickets;
        if cardinality(tickets) = cardinality(leases) then
          return tickets;
        end if;
        owed := array(select l::rdq.lease from unnest(owed) l where l.lane_id not in (select t.lane_id from unnest(tickets) t));
      end if;
    end if;
    owed := rdq._retire_empty(settings.queue, owed);
  end loop;
  if owed <> '{}' then
    perform rdq._give_turns_after(owed);
  end if;
  return rdq._take_fairly(queues, max_tasks, tickets);
end
$$;

comment on function rdq._take_after(rdq.lease[], text[], timestamptz[], integer, boolean) is
'Does what _take_fairly() does, for an exchange that has recorded the successes of these leases and owes their lanes a
turn. others_wait says that a turn may be due, or that a queue has a max_running.';

create or replace function rdq._retire_empty(queue text, leases rdq.lease[]) returns rdq.lease[]
language plpgsql
as $$
declare
  retired uuid[];
begin
  with deleted as (
    delete from rdq.gate g
    where g.ctid = any (array(
      select g.ctid
      from unnest(leases) l
      cross join lateral (select g.ctid from rdq.gate g where g.lane_id = l.lane_id and rdq._is_blank(g) for update skip locked) g
      where l.queue = _retire_empty.queue
        and (select d.task_id from rdq.due d where d.lane_id = l.lane_id and d.seq >= l.seq order by d.seq limit 1) is null
    ))
    returning g.lane_id
  )
  select array_agg(d.lane_id) into retired from deleted d;
  if retired is null then
    return leases;
  end if;
  -- Until we locked the gate, another claim could use up the turn of a new task, because it still saw our lease. So this
  -- reads the lanes again.
  return array(
    select l::rdq.lease
    from unnest(leases) l
    where (l.lane_id in (select unnest(retired))) is not true
      or (select d.task_id from rdq.due d where d.lane_id = l.lane_id order by d.seq limit 1) is not null
  );
end
$$;

comment on function rdq._retire_empty(text, rdq.lease[]) is
'Deletes the gates of those strict lanes of ended leases in which no task waits. Skips locked gates. Returns the leases
whose lanes still need a turn.';
