-- Preview: what a run would take, and what could go wrong. It reads the same selection as the start, and makes the same checks.

create or replace function rdq.preview_run(
  verb text,
  filter jsonb default '{}',
  options jsonb default '{}',
  task_ids uuid[] default '[0:0]={ffffffff-ffff-ffff-ffff-ffffffffffff}',
  patches jsonb[] default null,
  payloads jsonb[] default null
) returns table (matched bigint, states jsonb, left_out jsonb, groups jsonb, warnings text[], seen_at timestamptz)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  given constant jsonb := rdq._read_options(verb, options);
  listed constant uuid[] := rdq._read_ids(task_ids);
  run rdq.run := rdq._with_edits(rdq._requested(verb, filter, given, listed), listed, patches, payloads);
begin
  perform rdq._check_no_null(filter);
  -- Where letters expire, the first few usually show it. Otherwise _preview_run() finds out, and begins again.
  if rdq._leaves_expired(run) and rdq._begins_with_expired(run) then
    run := rdq._without_expired(run);
  end if;
  return query select p.*, run.began_at from rdq._preview_run(run, given, listed, coalesce(patches, payloads)) p;
end
$$;

comment on function rdq.preview_run(text, jsonb, jsonb, uuid[], jsonb[], jsonb[]) is
'Says what `rdq.start_run` would do with the same arguments. It refuses what that would refuse. It changes nothing.

- `matched`: how many tasks it would take; `states` counts them by state
- `groups`: their hundred largest causes, each with its most frequent messages and lanes. For dead letters that a filter selects the
  counts are exact, unless some are left out as `redriving` or `expired`; otherwise they are estimated from 2,000 tasks.
- `warnings`: about tasks that are left out, that would probably die again, that have succeeded late, or that another run
  is about to take. Beyond 10,000 tasks, those about deadlines, dedupe keys, late successes and brokers
  are estimated from a sample of that size.
- `seen_at`: give it to the start, with `matched` as `seen_count`

Errors: those of `rdq.start_run`.';

-- Computes the result of preview_run() for a run that _requested() has built, and that is not stored.
create or replace function rdq._preview_run(
  run rdq.run, options jsonb, task_ids uuid[], edits jsonb[],
  out matched bigint, out states jsonb, out left_out jsonb, out groups jsonb, out warnings text[]
)
language plpgsql
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  criteria constant jsonb := rdq._criteria(run);
  spared constant uuid[] := rdq._spared_redrives(run);
  -- If true, the dead letters are counted by _preview(), which groups them by cause anyway, and not again by _choose().
  -- That count would be wrong if the verb leaves some matches out, or if recovery is trying some, which are then not in
  -- rdq.dead.
  by_groups constant boolean := task_ids is null and 'dead' = any (run.states) and run.verb not in ('archive', 'cancel')
    and not (run.verb = 'redrive' and criteria ? 'lane') and spared = '{}' and not run.left_out ? 'expired'
    and not exists (select from rdq._letters_out(null) d where rdq._matches(d, criteria, run.queues));
  asked rdq.run := run;
  others rdq.run := run;
  counts jsonb;
  classes jsonb;
  -- The ids of the selected tasks are kept for the warnings, since selecting a live task may mean computing its
  -- fingerprint. Those of dead letters are kept only for a cancel: an index finds them again cheaply.
  chosen uuid[];
  retrying uuid[];
  of_tasks text[];
  may_have_expired boolean;
begin
  perform rdq._analyze_flooded();
  others.states := array_remove(run.states, case when by_groups then 'dead' end);
  with part as materialized (
    select c.* from rdq._choose(others, task_ids, with_ids => others.states <> '{dead}') c where others.states <> '{}'
  )
  select coalesce(jsonb_agg(c), '[]'), array(select unnest(p.ids) from part p where p.state <> 'dead' or run.verb = 'cancel'),
    array(select unnest(p.ids) from part p where p.state = 'retrying')
  into counts, chosen, retrying
  from (select p.state, p.left_out, p.tasks, p.queues from part p) c;
  if by_groups or task_ids is null and run.verb <> 'cancel' and 'dead' = any (run.states)
    and not run.left_out ? 'expired' and not counts @? '$[*] ? (@.state != "dead" || @.left_out == "redriving")'
  then
    select p.groups, p.counts into groups, classes from rdq._preview(criteria, run.queues) p;
    counts := counts || (
      select jsonb_build_object('state', 'dead', 'tasks', sum(c.size)) from jsonb_to_recordset(classes) c (size bigint) having by_groups and count(*) > 0
      union all select '[]' limit 1
    );
  else
    select jsonb_agg(c) into classes
    from (
      select d.queue, d.reason, d.error_class, d.code_version, count(*) as size
      from rdq._letters_of(run, criteria, task_ids) d
      where run.verb = 'redrive'
      group by 1, 2, 3, 4
    ) c;
  end if;
  run := rdq._with_counts(run, counts);
  select w.* into of_tasks, may_have_expired
  from rdq._task_warnings(run, rdq._criteria(run), task_ids, classes, retrying) w
  where run.verb = 'redrive';
  -- To count the expired letters reads each task once more, so it waits until the warnings have seen a reason for it.
  if may_have_expired and not asked.left_out ? 'expired' then
    asked := rdq._without_expired(asked);
    if asked.left_out ? 'expired' then
      select p.* into matched, states, left_out, groups, warnings
      from rdq._preview_run(asked, options, task_ids, edits) p;
      return;
    end if;
  end if;
  perform rdq._check_run(run, options, task_ids, edits);
  matched := run.matched;
  left_out := run.left_out;
  select coalesce(jsonb_object_agg(c.state, c.tasks), '{}') into states
  from jsonb_to_recordset(counts) c (state text, left_out text, tasks bigint)
  where c.left_out is null;
  if groups is null or states - 'dead' <> '{}' then
    groups := rdq._sampled_groups(run, task_ids, chosen);
  end if;
  warnings := array(
    select format(rdq._inflected(
      '%s more {is|are} left out, because an unfinished redrive has yet to send {it|them}; '
      'to take {it|them} too, cancel that redrive, or give {its id|their ids}', r.letters
    ), r.letters)
    from (select (left_out ->> 'redriving')::bigint) r (letters)
    where r.letters > 0
  ) || rdq._rival_warnings(run, task_ids, chosen) || case run.verb
    when 'redrive' then rdq._expiry_warnings(run, task_ids) || rdq._broker_warnings(run, task_ids)
      || of_tasks || rdq._edit_warnings(run, task_ids)
      || case when states ? 'retrying' then rdq._retry_warnings(retrying) end || array(
      select 'nothing guards this redrive: if the fix did not work, it may send them all before it halts; slow start would try ten'
      where run.is_open and run.matched > 10
    )
    when 'archive' then array(
      select format('a strict lane waits for %s of them, which stay until you skip them', left_out -> 'blocking') where left_out ? 'blocking'
    )
    when 'purge' then array(
      select format('a strict lane waits for %s of them, and will go on without %s', count(*), rdq._inflected('{it|them}', count(*)))
      from rdq._letters_of(run, criteria, task_ids) d
      where exists (select from rdq.queue q where rdq._waits_for_dead(q) and q.queue = coalesce(criteria ->> 'queue', q.queue)) and d.blocks
        and d.task_id not in (select rdq._yet_to_send(spared))
      having count(*) > 0
    )
  end || array(select w.warning from rdq._field_warnings(run.filter) w)
    || array(select w.warning from rdq._recovery_warnings(run, criteria, task_ids) w (warning) where run.verb = 'redrive');
end
$$;

-- Groups up to 2,000 of the selected tasks by their last failure, as _preview() does.
create or replace function rdq._sampled_groups(run rdq.run, task_ids uuid[], chosen uuid[]) returns jsonb
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  weight constant numeric := greatest(run.matched / 2000.0, 1);
  whole_in constant jsonb := rdq._whole_in();
begin
  return (
    with drawn as materialized (
      select distinct uuid_hash_extended(s.task_id, 0), s.task_id from rdq._selected_ids(run, task_ids, chosen) s order by 1 limit 2000
    ),
    sample as materialized (
      select d.fingerprint, d.handler, d.error_type, d.message, d.queue, d.lane_id, d.dead_at as at
      from rdq._letters_among(array(select s.task_id from drawn s), '{dead,archived}') d
      union all
      select f.*
      from drawn s
      cross join lateral (
        select
          rdq._cause_of(t.handler, a, null), t.handler, coalesce(a.error_type, nullif(a.outcome, 'FAILED')),
          left(a.message, 200), d.queue, d.lane_id, a.finished_at
        from rdq.due d
        join rdq.task t on t.id = d.task_id
        cross join lateral rdq._causing_attempt(d.task_id, d.life) a
        where d.task_id = s.task_id
        limit 1
      ) f
      where 'retrying' = any (run.states)
    )
    select coalesce(jsonb_agg(to_jsonb(g) order by g.count desc, g.fingerprint), '[]')
    from (
      select g.fingerprint, g.handler, g.error_type, round(g.size * weight) as count, g.texts[1] as sample_message, c.*
      from (
        select
          s.fingerprint collate "C", min(s.handler) as handler, min(s.error_type) as error_type, count(*) as size,
          array_agg(rdq._shown_message(s.message, s.queue, whole_in) order by s.at desc) as texts,
          array_agg(s.lane_id) as lane_ids
        from sample s
        group by 1
        order by size desc, 1
        limit 100
      ) g
      cross join lateral rdq._messages_and_lanes(g.texts, g.lane_ids) c
    ) g
  );
end
$$;

-- Returns a warning for each unfinished run that will take some of the same tasks, as _rivals() finds them.
create or replace function rdq._rival_warnings(run rdq.run, task_ids uuid[], chosen uuid[]) returns text[]
language sql stable
return array(
  select format('%s also belong to %s %s, which has not finished: %s', o.shared, o.verb, o.run_id, case
    when run.verb = 'redrive' and (select rdq._spares(r) from rdq.run r where r.run_id = o.run_id)
      then 'it will leave them to this redrive'
    else 'each is taken once, by whichever comes first'
  end)
  from rdq._rivals(run, task_ids, chosen, '-infinity') o
);
