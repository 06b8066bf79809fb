-- Doctor, the policies: finds settings about failures that do not do what they say.

-- Finds retry settings that cannot take full effect because another setting ends the task first, as a short
-- give_up_after does to max_attempts (admin/schedule.sql). It leaves out those where that seems to be intended.
create or replace function rdq._doctor_schedules(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  with usual as materialized (
    select jsonb_object_agg(s.key, s.value) as schedule
    from jsonb_each(to_jsonb(rdq._default_queue())) s
    where s.key = any (rdq._policy_keys()) or s.key = 'give_up_after'
  )
  select
    'warning', c.queue, concat('handler ' || c.handler || ': ', c.finding),
    format('select rdq.alter_queue(%L, %L);%s', c.queue, c.change, case
      when c.remedy ? 'ambiguous_attempts'
        then '  -- only if a repeat does no harm, since such an attempt may have done its work'
      when c.setting = 'give_up_after' and c.cutter = 'max_attempts'
        and not exists (select from rdq._recover_setting(c.queue))
        then '  -- or set recover to true, which gets through an outage with far fewer calls'
    end)
  from (
    select n.queue, null as handler, c.*, c.remedy as change
    from (
      -- To find the cuts is slow, so it is done once for queues that are alike in all that _cuts() may read.
      select array_agg(q.queue) as queues, (array_agg(q.settings))[1] as settings
      from (
        select q.queue, q as settings, to_jsonb(q) - '{queue,created_at}'::text[] as columns
        from rdq.queue q
        where rdq._permitted(q.queue, patterns)
        offset 0
      ) q
      -- Skip queues whose retry settings are all defaults, as most are.
      where not q.columns @> (select u.schedule from usual u)
      group by q.columns, (select true from rdq.endpoint e where e.queue = q.queue limit 1),
        (select array[r.every, r.within] from rdq._recover_setting(q.queue) r)
    ) q
    cross join lateral rdq._given_settings(q.settings) g (given)
    cross join lateral rdq._cuts(q.settings, g.given) c
    cross join unnest(q.queues) n (queue)
    where not c.is_meant
    union all
    select q.name, h.key, c.*, jsonb_build_object('handlers', jsonb_build_object(h.key, c.remedy))
    from rdq._distinct_policies(array(select q.queue from rdq.queue q where rdq._permitted(q.queue, patterns))) p
    cross join lateral (select * from rdq._handler_cuts(p.settings, p.handler) c where not c.is_meant offset 0) c
    -- Naming c makes the planner look for a cut before it lists the handlers and their queues.
    cross join jsonb_each_text(case when c.setting is not null then p.handlers end) h
    cross join unnest(rdq._listed_in(p.alike, h.value)) q (name)
  ) c
$$;

-- Finds entries of error_rules that seem to be meant for a recent error, which has nevertheless got another class.
create or replace function rdq._doctor_error_rules(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  select
    'warning', q.queue,
    format('the error rule "%s" says %s, but errors of the type %s were %s, %s',
      rdq._one_line(m.rule ->> 'match'), m.rule ->> 'class', m.error_type, m.error_class,
      case when m.does_match
        then 'because rules decide only errors that the worker has given no class'
        else 'because a rule must match the whole name'
      end),
    case
      when not m.does_match then format(
        'select rdq.alter_queue(queue, jsonb_build_object(''error_rules'', jsonb_insert(error_rules, ''{%s}'', %L)))'
        ' from rdq.queues where queue = %L;  -- adds a rule for that type; only if it is the error that you mean',
        m.place - 1, m.rule || jsonb_build_object('match', m.error_type), q.queue
      )
      when starts_with(m.error_type, 'http.') then format(
        'select * from rdq.history(%L);  -- one such task; name the status in the response_rules of its endpoint,'
        ' or in the http_errors of its handler', m.task_id
      )
      else format(
        'select * from rdq.history(%L);  -- one such task; give the class in its handler,'
        ' in Python with errors={%s: "%s"}',
        m.task_id, rdq._last_name(m.error_type), m.rule ->> 'class'
      )
    end
  from rdq.queue q
  cross join lateral rdq._missed_errors(q) m
  where rdq._permitted(q.queue, patterns) and q.error_rules <> '[]'
$$;

-- Returns, for up to ten of a queue's error_rules, a recent error that the rule seems to mean but that got another
-- class. place is the rule's position, from 1. does_match says that its glob does match, so the worker must have given
-- the error a class, which rules do not override.
create or replace function rdq._missed_errors(q rdq.queue)
returns table (place bigint, rule jsonb, does_match boolean, error_type text, error_class text, task_id uuid)
language plpgsql stable
-- Runs with the planner settings of _doctor_error_rules().
as $$
declare
  most_tasks constant integer := 100;
  most_rules constant integer := 10;
  since constant timestamptz := statement_timestamp() - interval '1 day';
begin
  return query
  with error as materialized (
    select distinct on (f.error_type, f.error_class) f.*
    from (
      -- Use the time of the attempt, not of the death: a task may have waited long for its deadline or a cancel.
      select a.error_type, a.error_class, a.finished_at, a.task_id
      from (
        select d.task_id, d.life from rdq._latest_deaths(q.queue, since, most_tasks) d
        union all
        select d.task_id, d.life from rdq._tried_tasks(q.queue, statement_timestamp(), most_tasks) d
      ) t
      cross join lateral rdq._causing_attempt(t.task_id, t.life, counts_release => false) a
    ) f
    -- Accept only harmless characters in error_type: a worker has written it, and it goes into advice that people
    -- paste.
    where f.finished_at > since and f.error_class is not null and f.error_type ~ '^[*]?[A-Za-z0-9_.$:/-]{1,200}$'
    order by f.error_type, f.error_class, f.finished_at desc
  ),
  rules as materialized (
    select r.place, r.rule, rdq._like(r.rule ->> 'match') as pattern
    from jsonb_array_elements(q.error_rules) with ordinality r (rule, place)
  ),
  meant as (
    select e.*, r.place, r.rule, e.error_type like r.pattern as does_match
    from error e
    cross join lateral (
      select r.* from rules r
      where rdq._seems_to_mean(r.rule ->> 'match', e.error_type)
        -- If a rule matches some recent errors exactly, it is not meant for errors of the same name in other packages.
        and (e.error_type like r.pattern or not exists (select from error own where own.error_type like r.pattern))
      order by e.error_type like r.pattern desc, r.place
      limit 1
    ) r
    where e.error_class <> r.rule ->> 'class'
      -- Skip the error if an earlier rule may have given it its class: by matching it, or by matching an error that it
      -- wraps, whose type is not stored.
      and not exists (
        select from rules earlier
        where earlier.place < r.place and (
          e.error_type like earlier.pattern
          or e.error_type like r.pattern and e.error_class = earlier.rule ->> 'class' and e.error_class <> 'AMBIGUOUS'
        )
      )
  )
  select distinct on (m.place) m.place, m.rule, m.does_match, m.error_type, m.error_class, m.task_id
  from meant m
  where not m.does_match or rdq._had_these_rules(q, m.finished_at)
  order by m.place, m.finished_at desc
  limit most_rules;
end
$$;

-- Tells whether the glob of a rule names a type of error, if the packages are left aside. "*" and "*Error" name none.
--
--   stripe.CardError, CardError, stripe.Card*   stripe._error.CardError   true
--   bank.Card*, stripe.*Error                   stripe._error.CardError   false
create or replace function rdq._seems_to_mean(glob text, error_type text) returns boolean
language sql immutable
as $$
  -- In Go, the name of a pointer type begins with a star, as in *net.OpError, which the rule's author may have left
  -- out.
  select '*' || glob = error_type or translate(rdq._last_name(glob), '*?', '') not in ('', 'Error', 'Exception') and (
    error_type like rdq._like(glob)
    or ltrim(rdq._last_name(glob), '*') = ltrim(rdq._last_name(error_type), '*')
    or rdq._last_name(error_type) like rdq._like(rdq._last_name(glob))
      and (glob = rdq._last_name(glob) or split_part(glob, '.', 1) = split_part(error_type, '.', 1))
  )
$$;

-- Returns the name of a type without its package and its outer class.
create or replace function rdq._last_name(name text) returns text
language sql immutable
return substring(name collate "C" from '[^.$:/]*$');

-- Tells whether a queue's error_rules have not changed since moment, according to the audit. Returns false if the queue
-- has more than 1,000 rows there since then.
create or replace function rdq._had_these_rules(q rdq.queue, moment timestamptz) returns boolean
language sql stable
-- Reads the index audit_by_queue.
return (
  select count(*) <= 1000 and count(*) filter (where a.has_changed) = 0
  from (
    select a.action in ('create_queue', 'alter_queue')
      and a.before -> 'error_rules' <> a.after -> 'error_rules' as has_changed
    from rdq.audit a
    where a.queue = q.queue and a.at > moment
    order by a.at
    limit 1001
  ) a
);
