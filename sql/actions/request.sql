-- Request: reads the verb, filter and options of a run, and refuses what cannot be done before anything is changed.
--
-- People decide from a preview, and a colleague may act before they press the button. So a request may have a
-- precondition: seen_at, the time of the preview, and seen_count, the number of tasks that it showed. Such a request
-- locks its queues' rows in rdq.queue, before any task, and checks afterwards. So of two concurrent requests the second
-- waits, and then sees what the first has done. The lock also blocks pauses and changes of settings, but no producer or
-- worker.

create or replace function rdq.run_parameters() returns table (part text, name text, kind text, verbs text[])
language sql stable security definer
set search_path = pg_catalog, pg_temp
as $$
  select 'filter', k.key, replace(k.value, 'array', 'list of texts'), rdq._verb_names()
  from jsonb_each_text(rdq._filter_kinds() || '{"states": "array"}') k
  union all
  select 'option', o.name, o.kind, coalesce(o.verbs, rdq._verb_names())
  from (
    values
      ('reason', 'text', null::text[]), ('request_id', 'text', null), ('seen_at', 'date or time', null), ('seen_count', 'whole number', null),
      ('slow_start', 'boolean', '{redrive}'), ('per_second', 'number', '{redrive}'), ('spread', 'duration', '{redrive}'),
      ('patch', 'patch', '{redrive}'), ('to_queue', 'text', '{redrive}'), ('to_handler', 'text', '{redrive}'),
      ('to_handler_version', 'text', '{redrive}'), ('out_of_order', 'boolean', '{redrive}'),
      ('keep_checkpoint', 'boolean', '{redrive}'), ('clear_checkpoint', 'boolean', '{redrive}'),
      ('expired', 'boolean', '{redrive}')
  ) o (name, kind, verbs)
$$;

comment on function rdq.run_parameters() is
'Lists the keys of the filter and the options of `rdq.start_run`. Each has the kind of its value and the verbs that take it.';

-- Reads the options of a verb. Refuses (RD002) an unknown verb, key or value.
create or replace function rdq._read_options(verb text, options jsonb) returns jsonb
language plpgsql stable
as $$
begin
  if (verb collate "C" = any (rdq._verb_names())) is not true then
    raise sqlstate 'RD002' using
      message = format('verb is unknown: %s', coalesce(left(verb, 60), 'null')),
      hint = 'The verbs are ' || array_to_string(rdq._verb_names(), ', ') || '.';
  end if;
  return rdq._read_object('options', options, (
    select jsonb_object_agg(p.name, replace(p.kind, 'patch', 'any'))
    from rdq.run_parameters() p
    where p.part = 'option' and verb collate "C" = any (p.verbs)
  ));
end
$$;

-- Returns a new row for rdq.run with default values, without storing it. Its run_id is null. Calls for a single task
-- leave it so, and use the row only to pass their arguments to _act().
create or replace function rdq._new_run(verb text, reason text, filter jsonb default '{}') returns rdq.run
language plpgsql
as $$
declare
  moment constant timestamptz := clock_timestamp();
  run rdq.run := jsonb_populate_record(null::rdq.run, '{
    "state": "RUNNING", "is_listed": false, "matched": 0, "left_out": {}, "done": 0, "skipped_why": {}, "succeeded": 0, "died": 0,
    "cancelled": 0, "reverted": 0, "out_of_order": false, "is_open": true, "in_order": false, "halt_min": 20,
    "halts_early": false, "round_began_at": "-infinity", "round_sent": 0, "round_succeeded": 0, "round_died": 0, "round_cancelled": 0,
    "backlog": 0, "max_backlog": 0, "is_recovery": false}');
begin
  run.verb := verb;
  run.filter := filter;
  run.reason := rdq._clip_message(reason collate "C");
  run.actor := rdq._actor();
  run.began_at := moment;
  run.stepped_at := moment;
  run.next_due_at := moment;
  return run;
end
$$;

-- Builds the run that a caller asks for, without storing it. options come from _read_options(). Refuses (RD001, RD002,
-- RD003, RD007) an invalid request. With seen_at or seen_count it locks the selected queues, and with seen_at it
-- narrows the filter to what came before that time.
create or replace function rdq._requested(verb text, filter jsonb, options jsonb, task_ids uuid[]) returns rdq.run
language plpgsql
as $$
declare
  criteria constant jsonb := rdq._read_filter(case jsonb_typeof(filter) when 'object' then filter - 'states' else filter end);
  run rdq.run;
  warning text;
begin
  perform rdq._run((criteria ->> 'redrive_id')::uuid, 'viewer', 'redrive') where criteria ? 'redrive_id';
  if criteria = '{}' and task_ids is null then
    raise sqlstate 'RD002' using
      message = 'the filter is empty',
      hint = 'Give at least one condition, such as the queue, or task_ids. since => ''-infinity'' matches everything.';
  elsif rdq._is_shortened(criteria ->> 'fingerprint') then
    raise sqlstate 'RD002' using
      column = 'fingerprint',
      message = format('fingerprint is shortened: %s', criteria ->> 'fingerprint'),
      hint = 'To change dead letters, give all 16 digits.';
  elsif criteria ? 'queue' then
    perform rdq._require('operator', criteria ->> 'queue'), rdq._queue(criteria ->> 'queue');
  end if;
  perform rdq._lock_selected_queues(criteria) where coalesce(options ->> 'seen_at', options ->> 'seen_count') is not null;
  run := rdq._new_run(verb, options ->> 'reason', rdq._until(criteria, (options ->> 'seen_at')::timestamptz));
  run.is_listed := task_ids is not null;
  run.states := rdq._read_states(run.verb, nullif(filter -> 'states', 'null'), run.is_listed or criteria ? 'task_ids');
  run.queues := rdq._queue_patterns('operator');
  if octet_length(options ->> 'request_id') not between 1 and 240 then
    raise sqlstate 'RD002' using
      message = format('request_id has %s bytes', octet_length(options ->> 'request_id')),
      hint = 'Give 1 to 240 bytes, such as a random UUID.';
  end if;
  run.request_hash := rdq._request_hash(options ->> 'request_id');
  -- The patch may be given as a string that holds JSON, which keeps numbers that the caller's language would round.
  run.patch := coalesce(rdq._as_jsonb(convert_to(options ->> 'patch', 'UTF8')), nullif(options -> 'patch', 'null'));
  -- Refuse a condition FIELD=(absent) if no task has that field. With a misspelt name it matches every task, and a
  -- purge, cancel or patch would hit them all. A patch that adds this very field is allowed.
  select w.warning into warning from rdq._field_warnings(criteria) w
  where criteria ? 'where' and (run.verb in ('purge', 'cancel') or run.patch is not null)
    and not jsonb_build_object('$', run.patch) @? rdq._values_at(w.absent_path)::jsonpath;
  if found then
    raise sqlstate 'RD002' using
      column = 'where',
      message = warning, hint = 'A purge, a cancel, or a patch that does not add this field is refused. '
      'Check its spelling, also upper and lower case. If you mean all, leave the condition out.';
  elsif run.verb <> 'redrive' then
    return run;
  end if;
  run.per_second := options ->> 'per_second';
  run.to_queue := options ->> 'to_queue';
  run.to_handler := options ->> 'to_handler';
  run.to_handler_version := options ->> 'to_handler_version';
  run.out_of_order := (options ->> 'out_of_order')::boolean is true;
  run.clear_checkpoint := rdq._clears_checkpoint(
    keep => (options ->> 'keep_checkpoint')::boolean, clear => (options ->> 'clear_checkpoint')::boolean
  );
  if (options ->> 'expired')::boolean then
    run.filter := run.filter || '{"expired": true}';
  end if;
  run.edit := case when run.patch is not null then 'patch' end;
  perform rdq._check_rate((options ->> 'spread')::interval, run.per_second), rdq._check_target(run.to_queue, run.to_handler, run.to_handler_version);
  return case when (options ->> 'slow_start')::boolean is not false then rdq._with_slow_start(run) else run end;
end
$$;

-- Returns the idempotency key of a start: a hash of the caller's role and request_id. Null without a request_id.
create or replace function rdq._request_hash(request_id text) returns bytea
language sql stable
return sha256(convert_to(quote_literal(rdq._caller()) || request_id, 'UTF8'));

-- Returns the states that a run selects: those in "given", or else the verb's default from _verbs(). Tasks that are
-- named by their ids (is_named) are by default taken in every state that the verb allows, except by a cancel. Refuses
-- (RD002) a state that the verb does not allow.
create or replace function rdq._read_states(verb text, given jsonb, is_named boolean) returns text[]
language plpgsql stable
as $$
declare
  rule record;
  states constant text[] collate "C" := case jsonb_typeof(given)
    when 'array' then array(select lower(s.state) from jsonb_array_elements_text(given) s (state))
    else array[lower(given #>> '{}')]
  end;
begin
  select v.* into rule from rdq._verbs() v where v.verb = _read_states.verb collate "C";
  if given is null then
    return case when is_named and rule.verb <> 'cancel' then rule.takes else rule.unasked end;
  elsif states = '{}' or (states <@ rule.takes) is not true or 'succeeded' = any (states) and not is_named then
    raise sqlstate 'RD002' using
      column = 'states',
      message = format('states is not valid for a %s: %s', verb, left(given::text, 80)),
      hint = format('Give some of %s.%s', array_to_string(rule.takes, ', '), case when 'succeeded' = any (rule.takes) then ' Successes need their ids.' end);
  end if;
  return array(select t.state from unnest(rule.takes) t (state) where t.state = any (states));
end
$$;

-- Reads the parameter task_ids of a run: returns null if the caller has left it out. Refuses (RD002) a null, as from an
-- array_agg of no rows, which would leave the filter alone. So the parameter has a default that no query yields: an
-- array whose subscripts begin at 0.
create or replace function rdq._read_ids(task_ids uuid[]) returns uuid[]
language plpgsql stable
as $$
begin
  if task_ids = '[0:0]={ffffffff-ffff-ffff-ffff-ffffffffffff}' then
    return null;
  end if;
  perform rdq._check_ids(task_ids);
  return task_ids;
end
$$;

-- Refuses (RD002) an invalid pace.
create or replace function rdq._check_rate(spread interval, per_second double precision) returns void
language plpgsql immutable
as $$
begin
  if spread is not null and per_second is not null then
    raise sqlstate 'RD002' using
      column = 'spread',
      message = 'both spread and per_second are given', hint = 'Give one of them.';
  elsif extract(epoch from spread) not between 0 and 31557600 then
    raise sqlstate 'RD002' using
      column = 'spread',
      message = format('spread is %s', spread), hint = 'Give an interval from 0 to one year.';
  elsif per_second not between 0.001 and 1000000 then
    raise sqlstate 'RD002' using
      column = 'per_second',
      message = format('per_second is %s', per_second), hint = 'Give a rate from 0.001 to 1000000.';
  end if;
end
$$;

-- Returns the queues of the selected tasks. counts has the rows of _choose() as a JSON array.
create or replace function rdq._selected_queues(counts jsonb) returns text[]
language sql stable
return array(
  select distinct jsonb_object_keys(c.queues)
  from jsonb_to_recordset(counts) c (left_out text, queues jsonb)
  where c.left_out is null
);

-- Sets run.matched and adds to run.left_out from counts, which has the rows of _choose() as a JSON array.
create or replace function rdq._with_counts(run rdq.run, counts jsonb) returns rdq.run
language plpgsql stable
as $$
declare
  queues constant text[] := rdq._selected_queues(counts);
begin
  select
    coalesce(sum(c.tasks) filter (where c.left_out is null), 0),
    run.left_out || coalesce(jsonb_object_agg(c.left_out, c.tasks) filter (where c.left_out is not null), '{}')
  into run.matched, run.left_out
  from (select c.left_out, sum(c.tasks) as tasks from jsonb_to_recordset(counts) c (left_out text, tasks bigint) group by 1) c;
  -- If all listed tasks are in one queue, put it into the filter, so that everybody who may see that queue sees the
  -- run.
  if run.is_listed and cardinality(queues) = 1 then
    run.filter := run.filter || jsonb_build_object('queue', queues[1]);
  end if;
  return run;
end
$$;

-- Refuses (RD002, RD003, RD004, RD006, RD007) a run whose precondition does not hold, or that could not be applied to all its
-- tasks.
create or replace function rdq._check_run(run rdq.run, options jsonb, task_ids uuid[], edits jsonb[]) returns void
language plpgsql stable
as $$
begin
  perform rdq._check_no_newer(run, task_ids, (options ->> 'seen_at')::timestamptz) where options ->> 'seen_at' is not null;
  perform rdq._check_cause(run.filter) where run.matched = 0 and run.filter ? 'cause';
  perform rdq._check_seen_count(run.matched, (options ->> 'seen_count')::bigint);
  if run.verb = 'redrive' then
    perform rdq._check_move(q.queue, run.to_queue)
    from rdq.queue q
    where run.to_queue is not null and q.redact <> '{}' and q.queue = coalesce(run.filter ->> 'queue', q.queue) and rdq._permitted(q.queue, run.queues);
    perform rdq._check_in_order(run, task_ids) where not (run.filter ? 'lane' and run.matched > 0);
    perform rdq._check_fit(run, task_ids) where run.to_queue is not null;
    perform rdq._check_editable(run, task_ids, edits) where run.edit is not null;
    perform rdq._check_checkpoints(run, task_ids) where rdq._outdates_checkpoints(run) and run.clear_checkpoint is null;
  end if;
end
$$;

-- Refuses (RD004) a run if its preview, made at seen_at, is outdated: an unfinished run that began later will take some
-- of the selected tasks, or a later action may have added tasks to the selection.
create or replace function rdq._check_no_newer(run rdq.run, task_ids uuid[], seen_at timestamptz) returns void
language plpgsql stable
as $$
declare
  unsparing rdq.run := run;
  other record;
  news text;
begin
  -- The preview has shown the letters of a later redrive too, so they count here, as they would if they were listed.
  unsparing.is_listed := run.is_listed or rdq._spares(run);
  for other in
    select o.*
    from rdq._rivals(unsparing, task_ids, (select array_agg(p.task_id) from rdq._pending(run.run_id) p), seen_at) o
  loop
    raise sqlstate 'RD004' using
      column = 'seen_at',
      message = format('since you looked, %s has started a %s that takes %s of these %s; nothing was changed',
        other.actor, other.verb, other.shared, case when run.states <@ '{dead,archived}' then 'dead letters' else 'tasks' end),
      hint = format('Look at %s %s, and then preview again.', other.verb, other.run_id);
  end loop;
  if run.verb = 'cancel' and exists (select from rdq._redriven_since(array(select p.task_id from rdq._pending(run.run_id) p), seen_at)) then
    news := 'dead letters were redriven that match now';
  -- A letter from a broker keeps the time at which it died there. So it can have arrived after seen_at, and still match
  -- a filter that ends at seen_at.
  elsif exists (select from rdq.source s where s.queue = coalesce(run.filter ->> 'queue', s.queue)) and not run.is_listed and exists (
    select from rdq._pending(run.run_id) p where (select t.created_at from rdq.task t where t.id = p.task_id) > seen_at
  ) then
    news := 'a broker has brought older letters that match';
  else
    -- These actions can add matches whose dead_at is before seen_at. Comparing with seen_count would miss them if as
    -- many other matches have gone meanwhile.
    select format('%s has %s dead letters of queue "%s"', a.actor, v.participle, a.queue) into news
    from rdq.audit a
    join (
      values
        ('restore', 'restored', 'dead'), ('regroup', 'regrouped', 'dead'), ('revert_redrive', 'put back', 'dead'),
        ('import_tasks', 'imported', 'dead'), ('import_tasks', 'imported', 'archived'), ('archive', 'archived', 'archived')
    ) v (verb, participle, state) on v.verb = coalesce(rdq.audit_verb(a.action), a.action)
    where a.at > seen_at and v.state = any (run.states) and not run.is_listed
      and a.queue = coalesce(run.filter ->> 'queue', a.queue) and rdq._permitted(a.queue, run.queues);
  end if;
  if news is not null then
    raise sqlstate 'RD004' using
      column = 'seen_count', message = format('since you looked, %s; nothing was changed', news), hint = 'Preview again.';
  end if;
end
$$;

-- Returns the five newest unfinished runs that began after began_after and have some of this run's tasks pending.
-- shared is the number of such tasks. task_ids and chosen are as for _selected_ids().
create or replace function rdq._rivals(run rdq.run, task_ids uuid[], chosen uuid[], began_after timestamptz)
returns table (verb text, run_id uuid, actor text, shared bigint)
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  others constant uuid[] := array(
    select r.run_id
    from rdq.run r
    where r.settled_at is null and r.finished_at is null and r.began_at > began_after and r.states && run.states
      and (r.filter ->> 'queue' <> run.filter ->> 'queue') is not true
  );
  -- Looking up a letter by its id reads about four pages, while finding one through the filter reads at most one.
  pages_per_lookup constant integer := 4;
  most_lookups constant integer := least(coalesce(run.matched, 0) / pages_per_lookup, 1000);
  pending constant uuid[] := array(
    select unnest(b.task_ids) from rdq.batch b where b.run_id = any (others) and b.fate is null limit most_lookups
  );
begin
  -- If the other runs have few tasks left, test only those against the filter, instead of finding all its matches.
  if task_ids is null and run.states = '{dead}' and cardinality(pending) < most_lookups then
    task_ids := pending;
  end if;
  -- Another run is returned even if it also covers queues that the caller may not see. That reveals nothing new: the
  -- audit of the caller's own queue names it too.
  return query
  select r.verb, r.run_id, r.actor, o.shared
  from (
    select p.run_id, count(*) as shared
    from (
      select b.run_id, unnest(b.task_ids) from rdq.batch b where b.run_id = any (others) and b.fate is null
      intersect
      select unnest(others), s.task_id from rdq._selected_ids(run, task_ids, chosen) s
    ) p
    where others <> '{}'
    group by p.run_id
  ) o
  join rdq.run r on r.run_id = o.run_id
  order by r.began_at desc
  limit 5;
end
$$;

-- Refuses (RD004) if more dead letters match than were seen, or none.
create or replace function rdq._check_seen_count(matched bigint, seen_count bigint) returns void
language plpgsql immutable
as $$
begin
  -- Fewer matches than seen_count are fine: retention, or a redrive that the caller knows of, may be taking some all
  -- the time.
  if matched > seen_count or matched = 0 and seen_count > 0 then
    raise sqlstate 'RD004' using
      column = 'seen_count',
      message = case
        when matched = 0 then 'none of the dead letters that were shown is left; nothing was changed'
        else 'more dead letters match now than were shown; nothing was changed'
      end,
      hint = format('%s match now, and you saw %s. Preview again.', matched, seen_count);
  end if;
end
$$;

-- Refuses (RD004) a redrive that would break a strict order, unless that was allowed.
create or replace function rdq._check_in_order(run rdq.run, task_ids uuid[]) returns void
language plpgsql
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  criteria constant jsonb := rdq._criteria(run);
  strict_queues constant text[] := array(select q.queue from rdq.queue q where q.lane_order = 'strict');
  waiting_queues constant text[] := array(select q.queue from rdq.queue q where rdq._waits_for_dead(q));
  laned_queues constant text[] := array(select q.queue from rdq.queue q where q.lane_by = 'handler');
begin
  if strict_queues <> '{}' and not run.out_of_order then
    perform rdq._refuse_out_of_order(format('%s of the dead letters that match', count(*)))
    from rdq._letters_of(run, criteria, task_ids) d
    where coalesce(run.to_queue, d.queue) = any (strict_queues)
      and case
        -- A shortcut that saves the lookups below: a task is in order if it returns to a lane that waits for it, or has
        -- no lane.
        when num_nonnulls(run.to_queue, run.to_handler) = 0
          and (d.blocks and d.queue = any (waiting_queues) or d.lane_id is null and d.queue <> all (laned_queues))
        then false
        -- A withdrawn letter breaks no order, because the redrive will skip it.
        when rdq._withdrawn_at(d.task_id, d.life) > rdq._overrules_until(run) then false
        else rdq._is_out_of_order(d.task_id, run.to_queue, run.to_handler)
      end
    having count(*) > 0;
  end if;
end
$$;

-- Refuses (RD006) a redrive that would bring a queue a larger payload than it accepts.
create or replace function rdq._check_fit(run rdq.run, task_ids uuid[]) returns void
language plpgsql
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  criteria constant jsonb := rdq._criteria(run);
  most constant integer := (select q.max_payload_bytes from rdq.queue q where q.queue = run.to_queue);
  large record;
begin
  -- octet_length() does not detoast the payload.
  select count(*) as count, min(d.task_id::text collate "C") as example, max(t.bytes) as bytes into large
  from rdq._letters_of(run, criteria, task_ids) d
  cross join lateral (select octet_length(t.payload) as bytes from rdq.task t where t.id = d.task_id limit 1) t
  where d.queue <> run.to_queue and t.bytes > most;
  if large.count > 0 then
    raise sqlstate 'RD006' using
      message = format('queue "%s" accepts payloads of at most %s bytes, which is too little for %s of the dead letters that match, '
        'such as task %s; nothing was changed', run.to_queue, most, large.count, large.example),
      hint = format('Raise max_payload_bytes to %s with rdq.alter_queue, or leave them out of the filter.', large.bytes);
  end if;
end
$$;
