-- Why, the limits: where each value of a task's retry policy comes from.

-- Returns the fact "limits": the value and source of a task's three limits, and of each delay that is not its queue's.
create or replace function rdq._limit_facts(task rdq.task) returns jsonb
language plpgsql stable
set intervalstyle = 'postgres'
as $$
begin
  return (
    select jsonb_build_object('limits', jsonb_object_agg(
      s.setting, jsonb_build_object('value', s.value, 'source', s.source, 'implied_by', s.implied_by)
    ))
    from rdq.queue q
    cross join lateral rdq._policy_sources(q, task.handler, task.max_attempts) s
    where q.queue = task.queue
      and (s.source <> 'queue' or s.setting in ('max_attempts', 'ambiguous_attempts', 'vanish_limit'))
  );
end
$$;

-- Returns a sentence about the fact "limits", with a space before it. It is empty if all of them are the queue's.
create or replace function rdq._limit_words(limits jsonb) returns text
language sql immutable
as $$
  select case when bool_or(g.source <> 'queue')
    then ' It has ' || string_agg(g.settings || ' from ' || w.words, '; ' order by w.place) || '.'
    else ''
  end
  from (
    select l.fact ->> 'source' as source, string_agg(concat_ws(' ',
      case when l.fact ? 'value' then k.key else 'no ' || k.key end,
      case when jsonb_typeof(l.fact -> 'value') = 'number' then trim_scale((l.fact -> 'value')::numeric) end,
      '(because of ' || (l.fact ->> 'implied_by') || ')'
    ), ' and ' order by k.place) as settings
    from unnest(rdq._policy_keys()) with ordinality k (key, place)
    cross join lateral (select limits -> k.key) l (fact)
    where limits ? k.key
    group by 1
  ) g
  join (
    values
      (1, 'task', 'the task itself'),
      (2, 'handlers', 'the setting handlers'),
      (3, 'code', 'its handler''s code'),
      (4, 'kept', 'a ban on repeats that was kept from earlier code'),
      (5, 'queue', 'its queue')
  ) w (place, source, words) on w.source = g.source
$$;
