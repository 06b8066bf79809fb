-- Order: a bulk redrive returns letters in the order of their source.
--
-- A redrive chooses by the time of death, and a claim by the due time. Among equal times the id decides, which for a letter
-- is a hash. So letters get times that differ by a microsecond: created_at and dead_at in take_in(), and due_at here.

-- Moves a time of death behind those of the letters that came earlier and died within the same second.
create or replace function rdq._after_equals(queue text, dead_at timestamptz) returns timestamptz
language plpgsql stable
-- Runs with the settings of _store_letters().
as $$
begin
  -- Reads dead_by_queue backwards. RabbitMQ tells the time in whole seconds.
  return coalesce((
    select d.dead_at + interval '1 microsecond'
    from rdq.dead d
    where d.queue = _after_equals.queue collate "C"
      and d.dead_at >= _after_equals.dead_at and d.dead_at < _after_equals.dead_at + interval '1 second'
    order by d.dead_at desc
    limit 1
  ), dead_at);
end
$$;

-- Makes redriven letters that are due together due in the order in which they came.
create or replace function rdq._in_source_order(tickets rdq._ticket[]) returns rdq._ticket[]
language plpgsql stable
-- Runs with the settings of _redrive_letters().
as $$
begin
  if not exists (select from rdq.source) or not exists (select from rdq.source s where s.queue = any (array(select t.queue from unnest(tickets) t))) then
    return tickets;
  end if;
  return array(
    select rdq._new_ticket(t.task_id, t.queue, t.due_at + (row_number() over (order by
      t.due_at, (select k.created_at from rdq.task k where k.id = t.task_id),
      -- Letters that an earlier release took in together have one created_at.
      (select a.finished_at from rdq.attempt a where a.task_id = t.task_id and a.attempt_no = 1)
    ) - 1) * interval '1 microsecond', t.life, t.give_up_at, t.lane_id, t.seq)
    from unnest(tickets) t
  );
end
$$;
