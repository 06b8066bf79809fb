-- Members: which fingerprints the name of a folded cause stands for. fold.sql defines the terms.
--
-- Lists fold only the fingerprints of tasks that are failing or dead now, and only five or more. But a name in a link
-- or a shell's history must go on selecting its tasks while they are redriven or archived tenant by tenant, and fewer
-- than five are left. Nothing is stored for a name, but it is a hash of the form that its members share. So a single
-- fingerprint can be tested: it is a member if one of the forms that its wording could have has this hash.

-- Returns the fingerprints of a cause, with those of its archived tasks; null if it has none. names are the queue's _cause_names().
create or replace function rdq._cause_members(queue text, name text, names jsonb) returns text[]
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  members text[] collate "C" := array(select n.key from jsonb_each_text(names) n where n.value collate "C" = name);
  others record;
begin
  -- Search for further members only if the name is not itself a fingerprint, and if the caller may see the queue.
  if not coalesce(names ? name, false) and not rdq._has_died_of(queue, name) and rdq._permitted(queue collate "C", rdq._queue_patterns('viewer')) then
    select array_agg(a.fingerprint) as prints, array_agg(a.task_id) as ids into others
    from (
      select a.* from rdq._archived_fingerprints(queue) a where not coalesce(names ? a.fingerprint, false)
      union all
      select r.fingerprint, r.task_id from rdq._retry_sample(jsonb_build_object('queue', queue)) r
      where members = '{}' or exists (select from rdq.archived a where a.queue = _cause_members.queue collate "C")
    ) a;
    if members = '{}' then
      members := rdq._remnants(queue, name, others.prints, others.ids);
    elsif others.prints is not null then
      members := members || array(
        select m.fingerprint from rdq._members(queue, others.prints, others.ids, families => null) m
        where m.cause = name and not names ? m.fingerprint
      );
    end if;
  end if;
  return (select array_agg(m.print order by m.print) from unnest(members) m (print));
end
$$;

-- For a filter that has matched nothing: refuses (RD003) it if its cause is unknown in the queue. Otherwise a run for a
-- mistyped cause would be DONE at once, as if the cause were repaired.
create or replace function rdq._check_cause(filter jsonb) returns void
language plpgsql stable
as $$
declare
  queue constant text := filter ->> 'queue';
  name constant text := filter ->> 'cause';
begin
  -- If _read_cause() has found no members, it has put the name itself into "fingerprints".
  if filter -> 'fingerprints' = jsonb_build_array(name) and not rdq._has_died_of(queue, name) and (rdq._cause_names(queue) ? name) is not true then
    raise sqlstate 'RD003' using
      message = format('no task of queue "%s" has the cause %s; nothing was changed', queue, name),
      hint = 'The name or the queue may be wrong, or all its tasks are gone. The view rdq.causes has the causes as they are now.';
  end if;
end
$$;

-- Tells whether rdq.death_count has a death with this fingerprint in the queue, even if its dead letters are gone.
create or replace function rdq._has_died_of(queue text, fingerprint text) returns boolean
language sql stable
return exists (select from rdq._counts_of_cause(queue collate "C", fingerprint collate "C", '-infinity'));

-- Returns the first 10,000 fingerprints of a queue's archive, each with one task.
create or replace function rdq._archived_fingerprints(queue text) returns table (fingerprint text, task_id uuid)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- A loose index scan of archived_by_cause, which reads one row for each fingerprint.
  return query
  with recursive hop (queue, fingerprint, task_id) as (
    select _archived_fingerprints.queue collate "C", '' collate "C", null::uuid
    union all
    select a.*
    from hop h
    cross join lateral (
      select a.queue, a.fingerprint, a.task_id
      from rdq.archived a
      where (a.queue, a.fingerprint) > (h.queue, h.fingerprint)
      order by a.queue, a.fingerprint
      limit 1
    ) a
    where a.queue = h.queue
  )
  select h.fingerprint, h.task_id from hop h where h.task_id is not null limit 10000;
end
$$;

-- Returns the members of a folded cause that lists no longer show, because its tasks are archived or too few. It
-- searches the queue's dead letters and the given tasks. If these do not fold into the cause, it tests each unfolded
-- fingerprint by itself, unless there are more than 500.
create or replace function rdq._remnants(queue text, name text, fingerprints text[], task_ids uuid[]) returns text[]
language plpgsql stable
-- Runs with the planner settings of _cause_members().
as $$
declare
  folded text[];
  single text[];
begin
  select array_agg(m.fingerprint) filter (where m.cause = name), array_agg(m.fingerprint) filter (where m.pattern is null) into folded, single
  from rdq._members(queue, fingerprints, task_ids, families => null) m;
  -- Test all unfolded fingerprints or none: with only some members, the caller would take a part of the cause for all
  -- of it.
  if folded is not null or cardinality(single) > 500 then
    return folded;
  end if;
  return array(
    select s.fingerprint
    from unnest(single) s (fingerprint)
    cross join lateral (
      select coalesce(
        (select d.task_id from rdq.dead d where d.queue = _remnants.queue collate "C" and d.fingerprint = s.fingerprint collate "C" limit 1),
        task_ids[array_position(fingerprints collate "C", s.fingerprint collate "C")]
      )
      offset 0
    ) e (task_id)
    cross join lateral (select t.handler from rdq.task t where t.id = e.task_id limit 1) t
    cross join lateral (select a.error_type, a.message, rdq._stack(a) as stack from rdq._defining_failure(e.task_id) a offset 0) a
    cross join lateral (select rdq._wording(a.message, a.stack), rdq._frames(a.stack) offset 0) w (wording, frames)
    -- As in _fold(), leave out a fingerprint that does not come from its wording, such as an explicitly named cause.
    where s.fingerprint collate "C" = rdq._fingerprint_hash(t.handler, a.error_type, w.wording, w.frames) and exists (
      select from rdq._possible_forms(w.wording) f (form) where rdq._folded_name(t.handler, a.error_type, f.form, w.frames) collate "C" = name
    )
  );
end
$$;

-- Returns the forms that _forms() could give a wording, depending on its family: the wording itself, with one slot
-- masked among its first 40 words, or with two among its first 20.
create or replace function rdq._possible_forms(wording text) returns setof text
language sql stable
as $$
  with word (list) as materialized (
    select rdq._words(replace(translate(wording, E'\x1e', ''), '<value>', '<id>'))
  ),
  -- The candidate slots: each run of up to three words, without punctuation between them, that could be a name.
  slot as materialized (
    select s.first, s.last, '<*>' || substr(r.run, length(c.content) + 1) as mask
    from word w
    cross join lateral (select f, l from generate_series(1, least(cardinality(w.list), 40)) f, generate_series(f, f + 2) l) s (first, last)
    cross join lateral (select array_to_string(w.list[s.first:s.last], '') collate "C") r (run)
    cross join lateral (select rtrim(r.run, E' \n:;,.')) c (content)
    where s.last <= cardinality(w.list) and c.content !~ E'[0-9\n]|<id>|[:;.] |^$' and rdq._values_needed('', c.content, '') is not null
  )
  select rdq._outline(array_to_string(f.words, ''))
  from word w
  cross join lateral (
    select w.list
    union all
    select w.list[:a.first - 1] || a.mask || w.list[a.last + 1:] from slot a
    union all
    select w.list[:a.first - 1] || a.mask || w.list[a.last + 1:b.first - 1] || b.mask || w.list[b.last + 1:]
    from slot a
    join slot b on a.last + 1 < b.first and b.last < 20
  ) f (words)
$$;

-- Returns a JSON object that maps each fingerprint of a queue to its cause, or null if the caller may not see the
-- queue. It covers the dead letters and the sample of retrying tasks. With unsampled, and if the queue has a folded
-- cause, it covers all retrying tasks instead, which is slower.
create or replace function rdq._cause_names(queue text, unsampled boolean default false) returns jsonb
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  names jsonb;
  has_folded boolean;
begin
  if rdq._permitted(queue collate "C", rdq._queue_patterns('viewer')) is not true then
    return null;
  end if;
  select jsonb_object_agg(m.fingerprint, m.cause), count(distinct m.cause) < count(*) into names, has_folded
  from (
    select array_agg(r.fingerprint), array_agg(r.task_id) from rdq._retry_sample(jsonb_build_object('queue', queue)) r
  ) r (prints, ids)
  cross join lateral rdq._members(queue collate "C", r.prints, r.ids, families => null) m;
  if not (unsampled and has_folded) then
    return names;
  end if;
  return (
    select jsonb_object_agg(a.fingerprint, a.cause)
    from (
      select array_agg(rdq._cause_of(k.handler, k.attempt, null)), array_agg((k.attempt).task_id)
      from (
        -- A fingerprint is slow to compute, so take only one of each set of identical failures.
        select distinct on (a.stack collate "C", a.message collate "C", a.error_type, a.outcome, a.detail ->> 'rdq_cause', t.handler)
          t.handler, a::rdq.attempt as attempt
        from rdq.due d
        join rdq.task t on t.id = d.task_id
        cross join lateral rdq._causing_attempt(d.task_id, d.life) a
        where d.queue = _cause_names.queue collate "C" and d.has_history
      ) k
    ) k (prints, ids)
    cross join lateral rdq._fold_each(k.prints, k.ids) a
  );
end
$$;

-- Returns the cause of each fingerprint in a queue, by folding them all together: up to 10,000 fingerprints of its dead
-- letters, and the given ones, usually of its retrying tasks. task_ids has a task for each given fingerprint.
-- families has results of _family(). Unless it is null, the dead letters of other families are not folded.
create or replace function rdq._members(queue text, fingerprints text[], task_ids uuid[], families text[])
returns table (fingerprint text, cause text, pattern text)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  known record;
begin
  -- A loose index scan of dead_by_cause, which reads one dead letter for each fingerprint and reason.
  with recursive hop (queue, fingerprint, reason, task_id) as (
    select _members.queue collate "C", '' collate "C", '' collate "C", null::uuid
    union all
    select d.*
    from hop h
    cross join lateral (
      select
        d.queue, d.fingerprint, d.reason,
        -- A fingerprint without a task is not folded, but keeps its place in the batches of _fold_each().
        case when families is null or rdq._family(d.handler, d.error_type) = any (families) then d.task_id end
      from rdq.dead d
      where (d.queue, d.fingerprint, d.reason) > (h.queue, h.fingerprint, h.reason)
      order by d.queue, d.fingerprint, d.reason
      limit 1
    ) d
    where d.queue = h.queue
  )
  select array_agg(h.fingerprint) as prints, array_agg(h.task_id) as ids into known
  from (select h.* from hop h where h.reason not in ('', 'CANCELLED') limit 10000) h;
  return query select f.* from rdq._fold_each(known.prints || fingerprints, known.ids || task_ids) f;
end
$$;

-- Returns one value for a handler and an error type. No cause spans two of these.
create or replace function rdq._family(handler text, error_type text) returns text
language sql stable
return array[handler, error_type]::text collate "C";

-- Does what _fold() does, but accepts repeated fingerprints, and more than 5,000, which it folds in batches.
create or replace function rdq._fold_each(fingerprints text[], task_ids uuid[])
returns table (fingerprint text, cause text, pattern text)
language plpgsql stable
as $$
begin
  return query
  select f.*
  from (
    select array_agg(t.fingerprint), array_agg(t.task_id)
    from (
      select t.*, row_number() over () % (1 + count(*) over () / 5000) as batch
      from (select distinct on (1) t.fingerprint collate "C", t.task_id from unnest(fingerprints, task_ids) t (fingerprint, task_id) order by 1, 2) t
    ) t
    group by t.batch
  ) t (prints, ids)
  cross join lateral rdq._fold(t.prints, t.ids) f;
end
$$;
