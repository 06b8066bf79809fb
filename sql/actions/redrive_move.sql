-- The move of a redrive: from rdq.dead to rdq.due, with a new deadline, a dedupe key and perhaps a new queue.
--
-- It deletes the ticket in rdq.dead. If somebody else redrives the same task, only one of the two finds that ticket.

-- Refuses (RD001, RD002, RD007) a queue, handler or handler version that a redrive cannot send tasks to.
create or replace function rdq._check_target(to_queue text, to_handler text, to_handler_version text) returns void
language plpgsql
as $$
begin
  if to_queue is not null then
    perform rdq._require('operator', to_queue), rdq._queue(to_queue);
  end if;
  if to_handler is not null then
    perform rdq._check_name('to_handler', to_handler);
  end if;
  if length(to_handler_version) not between 1 and 240 then
    raise sqlstate 'RD002' using
      message = format('to_handler_version has %s characters', length(to_handler_version)),
      hint = 'Give 1 to 240 characters, or null to keep the version.';
  end if;
end
$$;

-- Moves dead letters back to rdq.due, to another queue or handler if one is given. Every redrive goes through this
-- function. The result says why a dead letter was skipped: key_held, a live task has its dedupe key; no_span, it was
-- submitted after its own deadline and no other is given; out_of_order, its strict lane has not waited for it;
-- withdrawn, unless that was before overrules_until; locked, by another transaction.
-- Tasks that are not dead are not returned.
create or replace function rdq._redrive_letters(
  task_ids uuid[],
  run_ats timestamptz[],
  give_up_at timestamptz default null,
  died_until timestamptz default null,
  redrive_id uuid default null,
  to_queue text default null,
  to_handler text default null,
  to_handler_version text default null,
  out_of_order boolean default false,
  overrules_until timestamptz default '-infinity'
) returns table (task_id uuid, due_at timestamptz, life integer, skipped text)
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  ctids tid[];
  locked uuid[];
  keyed uuid[];
  without_span uuid[];
  key_held uuid[] := '{}';
  misordered uuid[] := '{}';
  withdrawn uuid[] := '{}';
  overruled rdq._ticket[];
  staying uuid[];
  due_again rdq._ticket[];
  any_strict boolean;
  any_by_handler boolean;
begin
  if to_queue is not null then
    perform rdq._hold_queue(to_queue), rdq._queue(to_queue);
  end if;
  -- In the order of the ids, width_bucket() finds a task's time by binary search.
  if run_ats is not null then
    select array_agg(g.task_id order by g.task_id), array_agg(g.run_at order by g.task_id) into task_ids, run_ats
    from unnest(task_ids, run_ats) as g (task_id, run_at);
  end if;
  -- Reads dead_pkey once, and so locks the dead letters in the order of their ids; skips those that another transaction has
  -- locked. While a ticket is locked, nobody changes it or its task, so the next ticket is made at once.
  with candidates (ctids, locked, due_again, keyed, without_span, targets) as (
    select
      array_agg(d.ctid), array_agg(d.task_id),
      array_agg(rdq._new_ticket(
        d.task_id, d.queue, d.start_at, d.life + 1,
        coalesce(_redrive_letters.give_up_at, case when t.span > interval '0' then d.start_at + t.span end),
        d.lane_id, d.seq
      )),
      array_agg(d.task_id) filter (where t.has_key), array_agg(d.task_id) filter (where t.span <= interval '0'),
      array_agg(distinct coalesce(to_queue collate "C", d.queue))
    from (
      select
        d.ctid, d.task_id, d.queue, d.life, d.lane_id, d.seq,
        greatest(run_ats[width_bucket(d.task_id, task_ids)], moment) as start_at
      from rdq.dead d
      -- Somebody else may have redriven it since it was chosen, and it may have died again.
      where d.task_id = any (task_ids) and (died_until is null or d.dead_at <= died_until)
      order by d.task_id
      for update skip locked
    ) d
    cross join lateral (
      select rdq._span(t.give_up_at, t.run_at, t.created_at) as span, t.dedupe_key is not null as has_key
      from rdq.task t
      where t.id = d.task_id
      limit 1
    ) t
  )
  select t.ctids, t.locked, t.due_again, t.keyed, t.without_span, q.*
  into ctids, locked, due_again, keyed, without_span, any_strict, any_by_handler
  from candidates t
  cross join lateral (
    select bool_or(q.lane_order = 'strict'), bool_or(q.lane_by = 'handler') from rdq.queue q where q.queue = any (t.targets)
  ) q;
  if without_span is null or give_up_at is not null then
    without_span := '{}';
  end if;
  if any_strict and out_of_order is not true then
    misordered := array(select l.id from unnest(locked) l (id) where l.id <> all (without_span) and rdq._is_out_of_order(l.id, to_queue, to_handler));
  end if;
  if keyed is not null then
    -- This snapshot is newer than the locks, so it has the mark of each withdrawal that has locked one of the letters.
    select
      coalesce(array_agg(d.task_id) filter (where w.at > overrules_until), '{}'),
      array_agg(d) filter (where w.at <= overrules_until)
    into withdrawn, overruled
    from unnest(due_again) d
    cross join lateral rdq._withdrawn_at(d.task_id, d.life - 1) w (at)
    where (d.task_id in (select unnest(keyed) except select unnest(without_span))) is true;
    misordered := array(select unnest(misordered) except select unnest(withdrawn));
    key_held := rdq._duplicates(
      array(select unnest(keyed) except select unnest(without_span || misordered || withdrawn)), to_queue
    );
    perform rdq._close_withdrawal(d.task_id, d.life - 1)
    from unnest(overruled) d
    where d.task_id <> all (key_held || misordered);
  end if;
  staying := key_held || without_span || misordered || withdrawn;
  if staying <> '{}' then
    due_again := (select array_agg(d) from unnest(due_again) d where d.task_id <> all (staying));
  end if;
  -- A run follows the outcome of each task, and can put it back.
  with taken as (
    delete from rdq.dead d where d.ctid = any (ctids) and d.task_id <> all (staying) returning d as letter, d.task_id, d.life
  )
  insert into rdq.redriven (task_id, life, redrive_id, sent_at, letter, route)
  select d.task_id, d.life + 1, _redrive_letters.redrive_id, moment, d.letter, case
  when num_nonnulls(to_queue, to_handler, to_handler_version) > 0 or any_by_handler then (
    select jsonb_build_object(
      'handler_version', t.handler_version, 'first_handler', t.first_handler, 'lane', t.lane, 'has_left', num_nonnulls(to_queue, to_handler) > 0
    )
    from rdq.task t
    where t.id = d.task_id
  ) end
  from taken d
  where _redrive_letters.redrive_id is not null;
  if num_nonnulls(to_queue, to_handler, to_handler_version) > 0 or any_by_handler then
    due_again := rdq._reroute(due_again, to_queue, to_handler, to_handler_version);
  end if;
  if due_again is not null then
    perform rdq._give_keys(array(select unnest(keyed) except select unnest(staying))) where keyed is not null;
    perform rdq._schedule(rdq._in_source_order(due_again));
  end if;
  return query
    select d.task_id, d.due_at, d.life, null::text from unnest(due_again) d
    union all
    select b.task_id, null, null, 'key_held' from unnest(key_held) b (task_id)
    union all
    select s.task_id, null, null, 'no_span' from unnest(without_span) s (task_id)
    union all
    select l.task_id, null, null, 'out_of_order' from unnest(misordered) l (task_id)
    union all
    select w.task_id, null, null, 'withdrawn' from unnest(withdrawn) w (task_id)
    union all
    select o.task_id, null, null, 'locked'
    from (
      select unnest(task_ids) as task_id except select unnest(locked)
    ) o
    where cardinality(task_ids) is distinct from cardinality(locked) and (
      select d.task_id from rdq.dead d where d.task_id = o.task_id and (died_until is null or d.dead_at <= died_until)
    ) is not null;
end
$$;

-- Gives tasks that are being redriven their new queue, handler and lane, and returns their tickets with these.
create or replace function rdq._reroute(tickets rdq._ticket[], to_queue text, to_handler text, to_handler_version text)
returns rdq._ticket[]
language plpgsql
-- Runs with the settings of _redrive_letters().
as $$
begin
  -- A strict lane goes on when its dead head leaves.
  perform rdq._wake_lanes(array_agg(d.queue), array_agg(d.lane_id)) from unnest(tickets) d having count(d.lane_id) > 0;
  update rdq.task t
  set queue = coalesce(to_queue, t.queue),
    handler = coalesce(to_handler, t.handler),
    first_handler = coalesce(t.first_handler, case when to_handler is not null then t.handler end),
    handler_version = coalesce(to_handler_version, t.handler_version),
    (lane, seq) = (
      select n.lane, case when n.lane is not null then coalesce(t.seq, rdq._seq_at(t.created_at)) end
      from rdq.queue q
      cross join lateral (select rdq._lane_after_redrive(t.lane, t.handler, to_handler, q.lane_by) as lane) n
      where q.queue = coalesce(to_queue, t.queue) collate "C"
    )
  where t.id = any (array(
    select d.task_id from unnest(tickets) d where d.lane_id is null or num_nonnulls(to_queue, to_handler, to_handler_version) > 0
  ));
  return (
    select array_agg(rdq._new_ticket(d.task_id, t.queue, d.due_at, d.life, d.give_up_at, rdq._lane_id(t.queue, t.lane), t.seq))
    from unnest(tickets) d
    cross join lateral (select t.queue, t.lane, t.seq from rdq.task t where t.id = d.task_id limit 1) t
  );
end
$$;

-- Returns how long a task may take, from its earliest start to its deadline, or null if it has no deadline. A
-- redrive gives it the same time again. Zero or less means that the task was submitted after its own deadline.
create or replace function rdq._span(give_up_at timestamptz, run_at timestamptz, created_at timestamptz) returns interval
language sql immutable parallel safe
return give_up_at - coalesce(run_at, created_at);
