-- Handler cuts: tells people where the policy of a handler and the settings of its queue are in each other's way.
--
-- A "cut" is a setting that cannot take full effect because another, the "cutter", limits it (schedule.sql). A
-- handler's values raise the defaults that would cut them (engine/task_policy.sql), so most cuts here are by a value
-- that somebody has given.

-- Returns the rows of _cuts() for what a handler was given, in code or in the setting "handlers".
create or replace function rdq._handler_cuts(q rdq.queue, handler text)
returns table (setting text, cutter text, is_meant boolean, finding text, remedy jsonb)
language sql stable
as $$
  select c.setting, c.cutter, c.is_meant or g.given ? c.cutter, c.finding, c.remedy
  from rdq._given_policy(q, handler) g (given)
  cross join lateral rdq._cuts(rdq._decide_policy(q, g.given, null), array(select jsonb_object_keys(g.given))) c
  union all
  select c.setting, c.cut_by, true, format('its code cannot raise the queue''s %s of 1', c.setting),
    jsonb_build_object(c.setting, (select e.entry -> c.setting from rdq._entry(q.queue, handler) e))
  from rdq._policy_cuts(q, handler, null) c
  where c.setting = c.cut_by
$$;

-- Returns the handlers of a queue that have a policy, without those that are listed only in another.
create or replace function rdq._handlers_with_policy(queue text) returns setof text
language sql stable
as $$
  select jsonb_object_keys(rdq._other_settings(queue) -> 'handlers' || rdq._declared_policies(queue))
  where rdq._has_policies(array[queue])
$$;

-- Raises a notice for each cut in the policies of some handlers; with cutters, only for the cuts by these settings.
create or replace function rdq._warn_of_policies(queue text, handlers text[], cutters text[] default null) returns void
language plpgsql stable
as $$
declare
  q constant rdq.queue := rdq._queue(queue);
  cut record;
begin
  for cut in
    select h.name, c.*
    from unnest(handlers) h (name)
    cross join lateral rdq._handler_cuts(q, h.name) c
    where cutters is null or c.cutter = any (cutters)
  loop
    raise notice using errcode = 'RD002', message = concat(
      format('queue "%s", handler "%s": %s. %s', queue, cut.name, cut.finding, rdq._remedy_in_words(cut.remedy)),
      case
        when cut.remedy ? 'give_up_after' then ', for the queue'
        -- A worker's declared policy cannot raise a limit that the queue has set to 1. Only the setting "handlers" can.
        when cut.setting = cut.cutter or cut.cutter = 'ambiguous_attempts' and q.ambiguous_attempts = 1
          then ', in the queue''s setting handlers'
        else ', for the handler'
      end
    );
  end loop;
end
$$;

-- Returns how many policies a declaration judges for each kind of notice, so that a worker with many starts soon.
create or replace function rdq._most_judged() returns integer
language sql immutable
return 100;

-- Raises the notices of _warn_of_policies() for handlers whose policy has just been declared in some queues.
create or replace function rdq._warn_of_declared(queues text[], handlers text[]) returns void
language plpgsql stable
as $$
declare
  changed constant jsonb := (select jsonb_object_agg(h.name, true) from unnest(handlers) h (name));
begin
  perform rdq._warn_of_policies(c.queue, array[c.handler])
  from (
    select q.name as queue, h.key as handler
    from (
      select p.*
      from rdq._distinct_policies(queues) p
      where exists (
        select from jsonb_each_text(p.handlers) h where changed ? h.key and rdq._listed_in(p.alike, h.value) <> '{}'
      )
      limit rdq._most_judged()
    ) p
    cross join jsonb_each_text(p.handlers) h
    cross join unnest(rdq._listed_in(p.alike, h.value)) q (name)
    where changed ? h.key and (select true from rdq._handler_cuts(p.settings, p.handler) limit 1)
    limit rdq._most_judged()
  ) c;
end
$$;

-- Returns the arguments of _warn_of_lower_budget() for those of some handlers that have one of the entries, as an array
-- of objects. The caller has noted so many already.
create or replace function rdq._budgets(queues text[], entries jsonb, handlers text[], noted integer) returns jsonb
language sql stable
as $$
  select coalesce(jsonb_agg(jsonb_build_object(
    'queue', p.queue, 'handler', p.handler, 'attempts', (rdq._handler_policy(p.queue, p.handler)).max_attempts
  )), '[]')
  from (
    select q.name as queue, h.name as handler
    from unnest(handlers) h (name)
    cross join unnest(rdq._listed_in(queues, entries -> h.name ->> 'queue')) q (name)
    where entries ? h.name
    limit rdq._most_judged() - noted
  ) p
$$;

-- Raises a notice for each of the handlers that may be misspelt: the queue has tasks, but knows no such name.
create or replace function rdq._warn_of_unknown_handlers(queue text, handlers text[]) returns void
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  seen constant text[] collate "C" := array(select t.handler from rdq._sample_tasks(queue) t);
  known constant text[] collate "C" := seen || array(
    select e.handler from rdq.endpoint e where e.queue = _warn_of_unknown_handlers.queue collate "C"
    union select jsonb_object_keys(rdq._entries(queue))
  );
  unknown text;
begin
  for unknown in
    select h.name from unnest(handlers) h (name) where seen <> '{}' and h.name collate "C" <> all (known)
  loop
    raise notice 'queue "%": none of its latest tasks has the handler "%", so check that name', queue, unknown
      using errcode = 'RD002';
  end loop;
end
$$;

-- Raises a notice if the max_attempts of a handler is lower than it was before its declared policy changed.
create or replace function rdq._warn_of_lower_budget(queue text, handler text, before integer) returns void
language plpgsql stable
as $$
declare
  after constant integer := (rdq._handler_policy(queue, handler)).max_attempts;
begin
  if after < before then
    raise notice 'queue "%", handler "%": max_attempts falls from % to %, so a waiting task that has had that many '
      'becomes a dead letter', queue, handler, before, after using errcode = 'RD002';
  end if;
end
$$;

-- After a change of a queue's settings, raises notices for the handlers to which a new value does not apply, because
-- they have their own, and for those whose policy a new value cuts.
create or replace function rdq._warn_of_handlers(before rdq.queue, after rdq.queue) returns void
language plpgsql stable
as $$
declare
  most_names constant integer := 20;
  handlers constant text[] collate "C" := array(select rdq._handlers_with_policy(after.queue));
  changed constant text[] := array(
    select s.key from jsonb_each(to_jsonb(after)) s where s.value <> to_jsonb(before) -> s.key
  );
  own record;
begin
  for own in
    select k.key, array_agg(h.name order by h.name) as names
    from unnest(handlers) h (name)
    cross join lateral rdq._given_policy(after, h.name) g (given)
    cross join lateral to_jsonb(rdq._decide_policy(after, g.given, null)) p (policy)
    cross join unnest(changed) k (key)
    where g.given ? k.key or p.policy -> k.key <> to_jsonb(after) -> k.key
      or k.key in ('backoff_base', 'backoff_factor') and g.given ? 'ladder'
    group by k.key
    order by k.key
  loop
    raise notice using errcode = 'RD002', message = concat(
      format('queue "%s": the new %s does not apply to handlers that have their own: ', after.queue, own.key),
      array_to_string(own.names[:most_names], ', '), case when cardinality(own.names) > most_names then ', ...' end
    );
  end loop;
  perform rdq._warn_of_policies(after.queue, handlers, cutters => changed);
end
$$;
