-- Folding: fingerprints that differ only by a name are shown as one cause.
--
-- One message does not show whether "acme" is a tenant or a reason, so the fingerprint keeps it. Many messages do. A slot
-- is a place in which wordings of the same handler, type and frames differ:
--
--   sync tenant acme: connection refused      the word before it says what it is: folded from 5 values on
--   payment refused: Account Dormant          it may be a reason or a field, of which there are few: from 50 on
--   sync tenant acme was deleted              it says what went wrong, or is a code: never
--
-- Nothing is stored, and a wording is the same for all failures of a fingerprint. So the name of a folded cause, a hash
-- of what its members share, depends neither on the tasks that are read nor on which members there are.
--
-- Of a call's first 5,000 fingerprints, each costs two index lookups. Only where five share handler and type are their
-- stacks read, and only where they share frames too are their words compared. All of it takes linear time, but for sorting.

create or replace function rdq._fold(fingerprints text[], task_ids uuid[])
returns table (fingerprint text, cause text, pattern text)
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  family record;
  folded jsonb[] := '{}';
  causes jsonb;
begin
  for family in
    with failure as materialized (
      select
        f.fingerprint collate "C", t.handler, a.error_type, a.message, a::rdq.attempt as attempt,
        count(*) over (partition by t.handler, a.error_type) as kin
      from unnest(fingerprints[:5000], task_ids[:5000]) f (fingerprint, task_id)
      cross join lateral (select t.handler from rdq.task t where t.id = f.task_id limit 1) t
      cross join lateral (
        select a.* from rdq.attempt a where a.task_id = f.task_id and a.outcome <> 'RELEASED' order by a.attempt_no desc limit 1
      ) a
      where cardinality(fingerprints) >= 5
    ),
    stacked as materialized (
      select f.fingerprint, f.handler, f.error_type, f.message, rdq._stack(f.attempt) collate "C" as stack from failure f where f.kin >= 5
    ),
    -- Frames take longest, so they are read once for all stacks that differ only by the message in them.
    framed as materialized (
      select s.handler, s.error_type, rdq._frames(min(s.stack)) collate "C" as frames, array_agg(s) as members
      from stacked s
      group by s.handler, s.error_type, hashtextextended(replace(s.stack, s.message, ''), 0)
    ),
    worded as materialized (
      select f.handler, f.error_type, f.frames, m.fingerprint, m.message, rdq._wording(m.message, m.stack) as wording
      from (select f.*, sum(cardinality(f.members)) over (partition by f.handler, f.error_type, f.frames) as kin from framed f) f
      cross join unnest(f.members) m (fingerprint text, handler text, error_type text, message text, stack text)
      where f.kin >= 5
    )
    select
      w.handler, w.error_type, w.frames, array_agg(w.fingerprint) as members, array_agg(left(w.message, 200)) as messages,
      array_agg(w.wording) as wordings
    from worded w
    -- Leaves out a cause that has named itself, and a fingerprint of an earlier version, whose tasks may have other wordings.
    where w.fingerprint = rdq._digest(w.handler, w.error_type, w.wording, w.frames)
    group by w.handler, w.error_type, w.frames
    having count(*) >= 5
  loop
    folded := folded || array(
      select jsonb_build_object(
        'members', c.members, 'pattern', rdq._pattern(p.form),
        -- No wording has this character, so no fingerprint is the same.
        'cause', rdq._digest(family.handler, family.error_type, E'\x1e' || c.form, family.frames)
      )
      from (
        select m.form collate "C", array_agg(m.fingerprint) as members, (array_agg(m.message order by m.fingerprint collate "C"))[:50] as messages
        from unnest(family.members, family.messages, rdq._forms(family.wordings)) m (fingerprint, message, form)
        group by 1
        having count(*) >= 5
      ) c
      cross join lateral (select rdq._frequent_words(c.messages, null, cardinality(c.messages)) offset 0) w (shared)
      cross join lateral rdq._masked(c.messages[1], w.shared) p
    );
  end loop;
  select jsonb_object_agg(m.member, c.cause - 'members') into causes
  from unnest(folded) c (cause)
  cross join jsonb_array_elements_text(c.cause -> 'members') m (member);
  return query
  select f.member, coalesce(causes -> f.member ->> 'cause', f.member), causes -> f.member ->> 'pattern' from unnest(fingerprints) f (member);
end
$$;

comment on function rdq._fold(text[], uuid[]) is
'Returns the cause of each of the distinct fingerprints of one queue. task_ids has, for each, a dead or retrying task whose last
failure has it. A fingerprint that is not folded is its own cause, and has no pattern.';

create or replace function rdq._forms(wordings text[]) returns text[]
language plpgsql stable
-- Runs with the settings of _fold().
as $$
declare
  forms text[] collate "C" := array(
    select replace(replace(translate(w.wording, E'\x1e', ''), '<id>', '<*>'), '<value>', '<*>') from unnest(wordings) w (wording)
  );
  distinct_forms text[] collate "C";
  counts jsonb;
  masked jsonb;
begin
  -- The rarest words go first, so a second round finds the first name that many surnames share, or another slot.
  for round in 1 .. 3 loop
    distinct_forms := array(select distinct unnest(forms));
    exit when cardinality(distinct_forms) < 5;
    counts := rdq._frequent_words(distinct_forms, null, 1);
    with slot as materialized (
      select f.form, s.*, rdq._slot_needs(s.before, s.value, s.after) as needs
      from unnest(distinct_forms) f (form)
      cross join lateral rdq._slots(f.form, counts) s
    ),
    judged as (
      select s.*, s.needs is not null and max(s.rank) over place >= case when avg((s.needs = 5 is true)::integer) over place > 0.67 then 5 else 50 end as varies
      from (
        select s.*, dense_rank() over (partition by s.outline, s.label, s.needs is null order by s.value) * (s.needs is not null)::integer as rank
        from slot s
      ) s
      window place as (partition by s.outline, s.label)
    )
    select jsonb_object_agg(m.form, m.masked) into masked
    from (
      select j.form, string_agg(j.before || case when j.varies then '<*>' else j.value end || case when j.is_last then j.after else '' end, '' order by j.place)
      from judged j
      group by j.form
      having bool_or(j.varies)
    ) m (form, masked);
    exit when masked is null;
    forms := array(select coalesce(masked ->> f.form, f.form) from unnest(forms) f (form));
  end loop;
  return array(select rdq._outline(f.form) from unnest(forms) f (form));
end
$$;

comment on function rdq._forms(text[]) is 'Returns the outline of each wording, with <*> in the slots that hold names.';

create or replace function rdq._outline(form text) returns text
language sql immutable
-- A masked id has taken the mark after it along.
return rdq._pattern(translate(form, ':.,', ''));

comment on function rdq._outline(text) is 'Returns what is compared of a form: its words, without the marks between them.';

create or replace function rdq._slots(form text, counts jsonb)
returns table (outline text, label text, place integer, before text, value text, after text, is_last boolean)
language plpgsql immutable
as $$
declare
  words constant text[] collate "C" := rdq._words(form);
  word text collate "C";
  rarest integer;
  marked text collate "C" := '';
  parts text[] collate "C";
  kept integer := 0;
begin
  foreach word in array words loop
    rarest := least(rarest, (counts -> word)::integer);
  end loop;
  foreach word in array words loop
    if (counts -> word)::integer >= greatest(5, 2 * rarest) then
      kept := kept + 1;
    elsif word !~ '[0-9]|<[*]>' and btrim(word, E' \n') <> '' then
      word := E'\x1e' || overlay(word placing E'\x1e' from length(rtrim(word, E' \n:;,.')) + 1 for 0);
    end if;
    marked := marked || word;
  end loop;
  parts := string_to_array(replace(replace(marked, E'\x1e \x1e', ' '), E'\x1e, \x1e', ', '), E'\x1e');
  if kept < 2 then
    return;
  end if;
  outline := parts[1];
  for i in 3 .. cardinality(parts) by 2 loop
    outline := outline || '<*>' || parts[i];
  end loop;
  outline := rdq._outline(outline);
  for i in 2 .. cardinality(parts) by 2 loop
    select i, parts[i - 1], parts[i], parts[i + 1], i + 1 = cardinality(parts) into place, before, value, after, is_last;
    label := split_part(rtrim(before), ' ', -1);
    return next;
  end loop;
end
$$;

comment on function rdq._slots(text, jsonb) is 'Returns the runs of the rarest words of a form, with the text around them.';

create or replace function rdq._slot_needs(before text, value text, after text) returns integer
language sql immutable
return case
  when translate(lower(value collate "C"), '_', ' ') ~ (
    E'\\m(?:is|are|was|were|has|have|had|be|do|does|not?|cannot|too|because|error|failure|timeout|invalid|missing|unknown|'
    '[a-z]{3,}ed)\\M') then null
  when lower(right(before collate "C", 40)) ~ E'(?:found|exists?|(?:unknown|such|for) \\w+(?: id)?): $' then 5
  when lower(right(before collate "C", 40)) !~ E'[^]:;,.)>=-] $' then 50
  when lower(right(before collate "C", 40)) ~ (
    E'\\m(?:field|column|attribute|property|parameter|argument|variable|header|code|reason|status|state|error|missing|invalid|bad|'
    'not?|cannot|is|are|was|were|be|been|with|(?:because of|due to|failed to|unable to)|[a-z]+ed) $') then 50
  when after collate "C" ~ '^ (?:is |are )?(?:required|missing|must|field)' then 50
  when value collate "C" ~ '^[(]|[_.][A-Za-z]|[a-z]{2}[A-Z]|[A-Z]{4}' then 50
  else 5
end;

comment on function rdq._slot_needs(text, text, text) is 'Returns how many values a slot needs to be folded; null if this one never is.';
