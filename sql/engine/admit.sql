-- Admission: stores checked tasks, each with its first ticket.
--
-- _insert_new() is for tasks that cannot exist yet. _admit() is for those with an id of the caller, a dedupe key or a
-- failure: its "on conflict" writes one more WAL record for each task. Each takes any number of them.
--
-- If a task with the given id exists, the call returns that id, whatever state the task is in. So a producer that does
-- not know whether its commit succeeded can repeat the submit. The same id with another handler or payload is refused,
-- because that work would be lost.

-- Stores tasks of one queue whose ids are new, and that have neither a dedupe key nor a failure. Returns their ids in order.
create or replace function rdq._insert_new(tasks rdq._submission[], notify boolean) returns uuid[]
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  its_queue constant text := tasks[1].queue;
  ids uuid[];
  lane_ids uuid[];
  due_ats timestamptz[];
begin
  -- The tickets are selected from the new tasks, so that the transaction has its number by then, as the low water needs.
  with stored as (
    insert into rdq.task (
      id, queue, handler, handler_version, payload, content_type, headers, max_attempts, give_up_at, created_at, run_at, lane, seq
    )
    select
      t.id, t.queue, t.handler, t.handler_version, t.payload, rdq._stored_type(t.content_type), nullif(t.headers, '{}'),
      t.max_attempts, t.give_up_at, t.created_at, t.run_at, t.lane, t.seq
    from unnest(tasks) t
    returning task.id, coalesce(task.run_at, task.created_at) as start_at, task.give_up_at, task.lane, task.seq
  ),
  written as (
    insert into rdq.due (task_id, queue, due_at, life, give_up_at, has_history, lane_id, seq)
    select s.id, its_queue, rdq._not_past(s.start_at), 0, s.give_up_at, false, rdq._lane_id(its_queue, s.lane), s.seq from stored s
    returning due.task_id, due.lane_id, due.due_at
  )
  select
    array_agg(w.task_id), array_agg(w.lane_id) filter (where w.lane_id is not null),
    array_agg(w.due_at) filter (where w.lane_id is not null),
    notify and min(w.due_at) <= moment + interval '1 minute'
      and (rdq._is_serializable() or not (select b.busy from rdq._is_busy(its_queue, moment, transaction_timestamp()) b (busy)))
  into ids, lane_ids, due_ats, notify
  from written w;
  if lane_ids is not null then
    perform rdq._give_turns(array_fill(its_queue, array[cardinality(lane_ids)]), lane_ids, due_ats);
  end if;
  if notify then
    perform rdq._notify('rdq_due', its_queue);
  end if;
  return ids;
end
$$;

-- Admits a batch. One that takes the first dedupe keys of its transaction begins again if PostgreSQL finds it in a deadlock, as
-- with a producer that submits the same keys one by one.
create or replace function rdq._admit_batch(tasks rdq._submission[], run_ats timestamptz[], errors jsonb[])
returns table (task_id uuid, outcome text)
language plpgsql
as $$
declare
  most_repeats constant integer := 3;
  -- Lets the other producer take the keys that have just become free.
  pause constant interval := '50 ms';
  admitted record;
begin
  -- Only this call's keys can be given back. So a transaction also gets one savepoint at most, which takes a transaction number.
  if cardinality(tasks) > 1 and current_setting('rdq.has_submitted_keys', true) is distinct from 'on' then
    if (select count(t.dedupe_key) > 1 from unnest(tasks) t) then
      for try in 1 .. most_repeats loop
        begin
          admitted := rdq._admit(tasks, run_ats, errors, is_batch => true);
          return query select unnest(admitted.answers), unnest(admitted.outcomes);
          return;
        exception when deadlock_detected then
          perform pg_sleep_for(pause);
        end;
      end loop;
    end if;
  end if;
  return query select unnest(a.answers), unnest(a.outcomes) from rdq._admit(tasks, run_ats, errors, is_batch => true) a;
end
$$;

-- Stores new tasks, each with its first ticket, or with the submitted failure as attempt 1. Returns for each the id
-- of the task that represents it, which is its own or that of an existing task, and the outcome as hand_over() does.
create or replace function rdq._admit(
  tasks rdq._submission[],
  run_ats timestamptz[],
  errors jsonb[],
  is_batch boolean,
  out answers uuid[],
  out outcomes text[]
)
language plpgsql
set enable_nestloop = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  places bigint[] := array(select generate_subscripts(tasks, 1));
  -- An error is large, so the statements pass on where it is in errors.
  numbers integer[] := case
    when is_batch then rdq._failure_numbers(errors, are_submitted => true)
    when errors[1] is not null then '{1}'
  end;
  ids uuid[];
  taken_keys uuid[];
  fresh bigint[];
  again bigint[];
  own_ids uuid[];
  has_keys boolean;
  tickets rdq._ticket[];
  failed rdq._ticket[];
  their_handlers text[];
  their_numbers integer[];
begin
  loop
    select array_agg(t.id), count(t.dedupe_key) > 0 into own_ids, has_keys from unnest(tasks) t;
    ids := own_ids;
    if has_keys then
      select j.ids, j.taken_keys into ids, taken_keys
      from rdq._join_by_key(tasks, array(select errors[n] - '{message,stack,detail}'::text[] from unnest(numbers) n)) j;
    end if;
    -- Inserts in the order of the ids, so that two calls with the same ones wait for each other and do not deadlock.
    with given as (
      select distinct on (t.id) t.*
      from unnest(ids, tasks) with ordinality as t (joined_id)
      where t.id = t.joined_id
      order by t.id, t.ordinality
    ),
    inserted as (
      insert into rdq.task (
        id, queue, handler, handler_version, payload, content_type, headers, max_attempts, give_up_at, dedupe_key, created_at,
        run_at, lane, seq
      )
      select
        g.id, g.queue, g.handler, g.handler_version, g.payload, rdq._stored_type(g.content_type),
        nullif(g.headers, '{}'), g.max_attempts, g.give_up_at, g.dedupe_key, g.created_at, g.run_at, g.lane, g.seq
      from given g
      on conflict on constraint task_pkey do nothing
      returning task.id
    )
    select
      array_agg(g.ordinality),
      array_agg(g.ticket) filter (where g.number is null), array_agg(g.ticket) filter (where g.number is not null),
      array_agg(g.handler) filter (where g.number is not null), array_agg(g.number) filter (where g.number is not null)
    into fresh, tickets, failed, their_handlers, their_numbers
    from (
      select g.ordinality, g.handler, numbers[g.ordinality] as number, rdq._new_ticket(
        g.id, g.queue, greatest(run_ats[g.ordinality], moment), 0, g.give_up_at, rdq._lane_id(g.queue, g.lane), g.seq
      ) as ticket
      from given g
      join inserted i on i.id = g.id
      order by g.ordinality
    ) g;
    if tickets is not null then
      perform rdq._schedule(tickets);
    end if;
    if failed is not null then
      perform rdq._fail_submitted(failed, their_handlers, their_numbers, errors, taken_keys);
    end if;

    if answers is null and cardinality(fresh) = cardinality(tasks) then
      answers := ids;
      outcomes := array_fill('new'::text, array[cardinality(ids)]);
      return;
    end if;

    -- Some of the tasks exist already.
    for i in 1 .. cardinality(places) loop
      answers[places[i]] := ids[i];
      outcomes[places[i]] := case when ids[i] = own_ids[i] then 'known' else 'joined' end;
    end loop;
    for i in 1 .. coalesce(cardinality(fresh), 0) loop
      outcomes[places[fresh[i]]] := 'new';
    end loop;
    exit when cardinality(fresh) = cardinality(tasks);
    perform rdq._await_standby();
    perform rdq._replace_cancelled_calls(array(
      select tasks[n]
      from generate_subscripts(tasks, 1) n
      where outcomes[places[n]] = 'known' and errors[numbers[n]] ->> 'type' is distinct from rdq._cancelled_call_type()
    ));
    again := rdq._known_no_more(tasks, ids, taken_keys, fresh, case when is_batch then places end);
    exit when again = '{}';
    -- Submits the rest again, as if it had arrived a moment later.
    places := array(select places[a] from unnest(again) a);
    tasks := array(select tasks[a] from unnest(again) a);
    run_ats := array(select run_ats[a] from unnest(again) a);
    numbers := array(select numbers[a] from unnest(again) a);
  end loop;
end
$$;

-- Records errors[number] as attempt 1 of new tasks of one queue, and schedules or buries them. taken_keys are the tasks that
-- have just taken a dedupe key. _conclude() cannot do this: it reads each task and its history, which would make serializable
-- submits abort each other.
create or replace function rdq._fail_submitted(tickets rdq._ticket[], handlers text[], numbers integer[], errors jsonb[], taken_keys uuid[])
returns void
language plpgsql
-- Runs with the settings of _admit().
as $$
declare
  moment constant timestamptz := clock_timestamp();
  settings constant rdq.queue := rdq._queue(tickets[1].queue);
  delay constant interval := rdq._delay(1, settings.backoff_base, settings.backoff_factor, settings.backoff_cap, settings.ladder);
  stored constant rdq._failure[] := rdq._store_failures(
    errors, numbers, array_fill(settings.queue, array[cardinality(numbers)]), are_submitted => true
  );
  retries rdq._ticket[];
  their_types text[];
  verdicts text[];
  deaths rdq.dead[];
begin
  with failed as materialized (
    select t.*,
      case when rdq._may_wait(errors[t.number]) then rdq._not_before(t.queue, errors[t.number], t.give_up_at, moment) end as not_before,
      case when errors[t.number] ->> 'class' <> t.error_class then errors[t.number] -> 'gave_up' end as gave_up
    from unnest(numbers, tickets, stored) t (number)
  ),
  recorded as (
    insert into rdq.attempt (
      task_id, attempt_no, life, queue, outcome, error_class, error_type, message, stack, detail, finished_at, asked_until, is_refusal,
      life_deadline
    )
    select t.task_id, 1, 0, t.queue, 'FAILED', t.error_class, t.error_type, t.message, t.stack, t.detail, least(t.failed_at, moment),
      t.not_before, case
        when t.error_class = 'PERMANENT' then rdq._refusal_in(errors, t.number)
        when rdq._is_classified(coalesce(t.gave_up, errors[t.number])) then false
      end,
      rdq._zoned_time('error.gave_up.expires', t.gave_up ->> 'expires')
    from failed t
  )
  select
    array_agg(rdq._new_ticket(t.task_id, t.queue, t.next_at, 0, t.give_up_at, t.lane_id, t.seq)) filter (where v.verdict is null),
    array_agg(t.error_type) filter (where v.verdict is null), array_agg(v.verdict)
  into retries, their_types, verdicts
  from (select t.*, greatest(t.due_at, moment + rdq._jittered(delay, settings.jitter), t.not_before) as next_at from failed t) t
  -- The attempt ran outside rdq, so it uses up no budget.
  cross join lateral (
    select case
      when t.error_type = rdq._cancelled_call_type() then 'CANCELLED'
      when t.gave_up is not null then 'EXHAUSTED'
      when rdq._forbids_repeat(t.error_class, settings.ambiguous_attempts) then 'AMBIGUOUS'
      else rdq._verdict('FAILED', t.error_class, 0, null, 0, null, 0, null, t.next_at, t.give_up_at)
    end as verdict
  ) v;
  if retries is not null then
    perform rdq._schedule(retries, ahead => '0'), rdq._note_outcomes('FAILED', retries, their_types);
  end if;

  if cardinality(retries) is distinct from cardinality(tickets) then
    -- Described here, because _bury() would read back what this transaction has just written.
    with dying as (
      select t.* from unnest(verdicts, numbers, handlers, tickets, stored) with ordinality t (verdict, number, handler) where t.verdict is not null
    ),
    shared as materialized (
      select jsonb_object_agg(k.key, rdq._shared_frames(rdq._template(f.stack, f.message))) as frames
      from (
        select d.stack collate "C" as key, min(d.number) as number from dying d where rdq._is_template_key(d.stack) group by 1 having min(d.number) < max(d.number)
      ) k
      cross join lateral rdq._read_failure(errors[rdq._stack_number(errors, k.number)], settings.queue) f
    ),
    cause as materialized (
      select c.*, rdq._fingerprint(
        c.handler, coalesce(f.error_type, c.verdict), f.message, rdq._clip_stack(rdq._stack_in(errors, c.number)),
        nullif(f.detail ->> 'rdq_cause', ''), (select s.frames from shared s) ->> c.key
      ) as fingerprint
      from (select distinct d.number, d.handler, d.verdict, d.stack collate "C" as key from dying d) c
      cross join lateral rdq._read_failure(errors[c.number], settings.queue) f
    )
    select array_agg(jsonb_populate_record(rdq._new_death(d.task_id, d.queue, 0, d.verdict), jsonb_build_object(
      'handler', d.handler, 'lane_id', d.lane_id, 'seq', d.seq, 'error_class', d.error_class, 'error_type', d.error_type,
      'message', d.message, 'fingerprint', c.fingerprint,
      'blocks', case when d.verdict = 'CANCELLED' then false end
    )) order by d.ordinality)
    into deaths
    from dying d
    join cause c on (c.number, c.handler, c.verdict) = (d.number, d.handler, d.verdict);
    perform rdq._end_keys(array_agg(d.task_id)) from unnest(deaths) d where d.task_id in (select unnest(taken_keys)) having count(*) > 0;
    perform rdq._bury(array_agg(d)) from unnest(deaths) d group by d.blocks;
  end if;
end
$$;

-- After a submit that found existing tasks: returns the places of those whose existing task has gone since, so that
-- they are submitted again. Refuses (RD005, RD011) an id that belongs to other work. places are those of the tasks in
-- their batch, if they came in one.
create or replace function rdq._known_no_more(tasks rdq._submission[], ids uuid[], taken_keys uuid[], fresh bigint[], places bigint[])
returns bigint[]
language plpgsql
as $$
declare
  item record;
  again bigint[] := '{}';
begin
  -- Releases keys that were taken for tasks that another transaction has stored first, without a key.
  perform rdq._free_keys(array(
    select unnest(taken_keys)
    except
    select t.id from unnest(tasks) with ordinality t join unnest(fresh) f (ordinality) on f.ordinality = t.ordinality
  ));
  -- Releases keys of tasks that somebody has deleted by hand.
  perform rdq._free_keys(array(
    select t.id from unnest(ids) t (id) where (select k.id from rdq.task k where k.id = t.id) is null
  ));
  -- One statement, so that a task that counts as known is the very one that was compared.
  for item in
    select
      t.ordinality, t.id, nullif(k.queue, t.queue) as other_queue, case when t.joined_id = t.id then k.difference end as difference,
      -- The known task has been purged in the meantime, or the task with the same key has died in this very call. One that has
      -- died at a worker stays joined: to go back to its key would break the order of keys.
      (select j.id from rdq.task j where j.id = t.joined_id) is null
        or t.joined_id <> t.id and (select d.task_id = any (taken_keys) from rdq.dead d where d.task_id = t.joined_id) as is_gone
    from unnest(ids, tasks) with ordinality as t (joined_id)
    left join lateral (
      select k.queue, case
        when coalesce(k.first_handler, k.handler) <> t.handler then 'handler'
        when k.first_payload_hash is null then case when k.payload <> t.payload then 'payload' end
        when k.first_payload_hash <> sha256(t.payload) then 'payload'
      end as difference
      from rdq.task k
      where k.id = t.id
      limit 1
    ) k on true
    order by t.ordinality
  loop
    if item.other_queue is not null or item.difference is not null then
      perform rdq._refuse_id(item.id, item.other_queue, item.difference, places[item.ordinality] - 1);
    elsif item.is_gone then
      again := again || item.ordinality;
    end if;
  end loop;
  return again;
end
$$;

-- Refuses an id that belongs to a task of another queue (RD005), or to one with another handler or payload (RD011).
create or replace function rdq._refuse_id(task_id uuid, other_queue text, difference text, index bigint) returns void
language plpgsql
as $$
declare
  subject constant text := concat('tasks[' || index || ']: ', 'task_id ', task_id);
begin
  if other_queue is not null then
    raise sqlstate 'RD005' using
      message = format('%s already exists in %s', subject, case
        when rdq._permitted(other_queue, rdq._queue_patterns('producer')) then format('queue "%s"', other_queue)
        else 'another queue'
      end),
      hint = 'An id belongs to one task for as long as that task is kept. Use another id, or submit to that queue.';
  end if;
  raise sqlstate 'RD011' using
    message = format('%s was already submitted with another %s', subject, difference),
    hint = 'Nothing was submitted. To repeat a submit, send the same handler and the same bytes. Give other work its own id.';
end
$$;

-- Makes the commit of this transaction wait until the synchronous standbys have all that it has seen. Call it before you
-- answer that something is stored already.
create or replace function rdq._await_standby() returns void
language plpgsql
as $$
begin
  -- A commit is visible before the standby has it if its wait was cancelled, or the server has crashed and restarted. The
  -- client then repeats its call, which finds the row, and PostgreSQL waits only for transactions that have written. WAL is
  -- replicated in order, so any record will do. This one touches no table, and locks nothing.
  if current_setting('synchronous_standby_names') = '' then
    return;
  elsif has_function_privilege(coalesce(
    to_regprocedure('pg_logical_emit_message(boolean, text, text)'),
    to_regprocedure('pg_logical_emit_message(boolean, text, text, boolean)')  -- since PostgreSQL 17
  ), 'execute') then
    perform pg_logical_emit_message(true, 'rdq', ''::text);
  else
    -- A managed server may withhold the function. This row names no stack, and the next tick deletes it.
    insert into rdq.loose_stack (id, key) values (rdq.uuid_v7(), '');
  end if;
end
$$;
