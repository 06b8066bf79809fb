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

-- Returns the cause of each of the distinct fingerprints of one queue. task_ids has, for each, a dead or retrying task whose last
-- failure has it. A fingerprint that is not folded is its own cause, and has no pattern.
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
    with typed as materialized (
      select
        f.fingerprint collate "C", f.task_id, a.error_type, a.message, a::rdq.attempt as attempt,
        count(*) over (partition by a.error_type) as kin
      from unnest(fingerprints[:5000], task_ids[:5000]) f (fingerprint, task_id)
      cross join lateral rdq._defining_failure(f.task_id) a
      where cardinality(fingerprints) >= 5
    ),
    -- The task is read for its handler only if enough fingerprints share the type of error.
    failure as materialized (
      select
        f.fingerprint, t.handler, f.error_type, f.message, f.attempt,
        count(*) over (partition by t.handler, f.error_type) as kin
      from typed f
      cross join lateral (select t.handler from rdq.task t where t.id = f.task_id limit 1) t
      where f.kin >= 5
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
    where w.fingerprint = rdq._fingerprint_hash(w.handler, w.error_type, w.wording, w.frames)
    group by w.handler, w.error_type, w.frames
    having count(*) >= 5
  loop
    folded := folded || array(
      select jsonb_build_object(
        'members', c.members, 'pattern', rdq._pattern(p.form), 'cause', rdq._folded_name(family.handler, family.error_type, c.form, family.frames)
      )
      from (
        select m.form collate "C", array_agg(m.fingerprint) as members, (array_agg(m.message order by m.fingerprint collate "C"))[:50] as messages
        from unnest(family.members, family.messages, rdq._forms(family.wordings)) m (fingerprint, message, form)
        group by 1
        having count(*) >= 5
      ) c
      cross join lateral (select rdq._frequent_words(c.messages, null, cardinality(c.messages)) offset 0) w (shared)
      cross join lateral rdq._message_pattern(c.messages[1], w.shared) p
    );
  end loop;
  select jsonb_object_agg(m.member, c.cause - 'members') into causes
  from unnest(folded) c (cause)
  cross join jsonb_array_elements_text(c.cause -> 'members') m (member);
  return query
  select f.member, coalesce(causes -> f.member ->> 'cause', f.member), causes -> f.member ->> 'pattern' from unnest(fingerprints) f (member);
end
$$;

-- Returns the attempt that gives a task its fingerprint: the last, unless that is an extra one which has left a dead letter as
-- it was. A snooze counts only if the task has died of it.
create or replace function rdq._defining_failure(task_id uuid) returns setof rdq.attempt
language sql stable
-- Inlined into its callers. Reads attempt_pkey backwards.
as $$
  select (defining.attempt).*
  from (
    select case
      when a.outcome = 'RELEASED' and not rdq._is_snoozed_letter(a.task_id)
        then rdq._last_result(a.task_id, a.attempt_no)
      else a::rdq.attempt
    end
    from (
      select a.* from rdq.attempt a
      where a.task_id = _defining_failure.task_id and rdq._is_result_or_snooze(a.outcome, a.error_type)
        and (a.extra is null or (
          select (d.error_type, d.message)
            is distinct from (coalesce(a.error_type, nullif(a.outcome, 'FAILED')), left(a.message, 200))
          from rdq.dead d
          where d.task_id = a.task_id
        ) is not true)
      order by a.attempt_no desc limit 1
    ) a
    offset 0
  ) defining (attempt)
  where (defining.attempt).task_id is not null
$$;

-- Returns the name of the cause whose members have this form.
create or replace function rdq._folded_name(handler text, error_type text, form text, frames text) returns text
language sql stable
-- No wording has this character, so no fingerprint is the same.
return rdq._fingerprint_hash(handler, error_type, E'\x1e' || form, frames);

-- Returns the outline of each wording, with <*> in the slots that hold names.
create or replace function rdq._forms(wordings text[]) returns text[]
language plpgsql stable
-- Runs with the settings of _fold().
as $$
declare
  forms text[] collate "C" := array(select replace(translate(w.wording, E'\x1e', ''), '<value>', '<id>') from unnest(wordings) w (wording));
  distinct_forms text[] collate "C";
  counts jsonb;
  masked jsonb;
begin
  -- The rarest words go first. A later round finds the first name that many surnames share, or another slot.
  for round in 1 .. 3 loop
    distinct_forms := array(select distinct unnest(forms));
    counts := rdq._frequent_words(distinct_forms, null, 1);
    with slot as materialized (
      select f.form, s.*, split_part(rtrim(s.before), ' ', -1) as label, rdq._values_needed(s.before, s.content, s.after) as needs
      from unnest(distinct_forms) f (form)
      cross join lateral rdq._slots(f.form, counts) s
    ),
    -- The values of a slot are of one kind, so they vote. A slot that an earlier round has masked takes the rest along.
    judged as (
      select s.*, s.needs is not null and (
        bool_or(s.content = '<*>') over slot
        or max(s.rank) filter (where s.needs is not null) over slot
          >= case when avg((s.needs is not distinct from 5)::integer) over slot > 0.67 then 5 else 50 end
      ) as varies
      from (select s.*, dense_rank() over (partition by s.outline, s.place, s.label order by s.needs is null, s.content) as rank from slot s) s
      window slot as (partition by s.outline, s.place, s.label)
    )
    select jsonb_object_agg(m.form, m.masked) into masked
    from (
      select j.form, string_agg(j.before || case when j.varies then '<*>' else j.content end || j.ending, '' order by j.place)
      from judged j
      group by j.form
    ) m (form, masked)
    where m.masked <> m.form;
    exit when masked is null;
    forms := array(select coalesce(masked ->> f.form, f.form) from unnest(forms) f (form));
  end loop;
  return array(select rdq._outline(f.form) from unnest(forms) f (form));
end
$$;

-- Returns what is compared of a form: its words, without the marks between them.
create or replace function rdq._outline(form text) returns text
language sql immutable
-- A name with a digit is an <id> already, which has swallowed the mark after it.
return rdq._pattern(translate(replace(form collate "C", '<id>', '<*>'), ':.,', ''));

-- Returns the runs of the rarest words of a form, with the text around each. ending is the text after the last one.
create or replace function rdq._slots(form text, counts jsonb)
returns table (outline text, place integer, before text, content text, after text, ending text)
language plpgsql immutable
as $$
declare
  words constant text[] collate "C" := rdq._words(form);
  word text collate "C";
  rarest integer;
  kept integer := 0;
  marked text collate "C" := '';
  parts text[] collate "C";
begin
  foreach word in array words loop
    rarest := least(rarest, (counts -> word)::integer);
  end loop;
  foreach word in array words loop
    if (counts -> word)::integer >= greatest(5, 2 * rarest) and not starts_with(word, '<*>') then
      kept := kept + 1;
    -- The only digits in a wording are its codes.
    elsif word !~ E'[0-9]|<id>|^\\s*$' then
      word := E'\x1e' || overlay(word placing E'\x1e' from length(rtrim(word, E' \n:;,.')) + 1 for 0);
    end if;
    marked := marked || word;
  end loop;
  -- Text and runs of rare words alternate. Wordings that share less than two words are not alike.
  parts := case when kept >= 2 then string_to_array(replace(replace(marked, E'\x1e \x1e', ' '), E'\x1e, \x1e', ', '), E'\x1e') else '{}' end;
  outline := parts[1];
  for i in 3 .. cardinality(parts) by 2 loop
    outline := outline || '<*>' || parts[i];
  end loop;
  outline := rdq._outline(outline);
  for i in 2 .. cardinality(parts) by 2 loop
    place := i;
    before := parts[i - 1];
    content := parts[i];
    after := parts[i + 1];
    ending := case when i + 1 = cardinality(parts) then after else '' end;
    return next;
  end loop;
end
$$;

-- Returns how many different values a slot needs to be taken for a name, to judge by one of them; null if this one is none.
create or replace function rdq._values_needed(before text, content text, after text) returns integer
language plpgsql immutable
as $$
declare
  label constant text collate "C" := lower(right(before, 40) collate "C");
  words constant text collate "C" := content;
begin
  return case
    -- It says what went wrong.
    when translate(lower(words), '_', ' ') ~ E'\\m(?:is|are|was|were|has|have|does|not?|cannot|too|because|error|timeout|invalid|missing)\\M'
      or words ~ E' [a-z]{3,}ed\\M' then null
    -- It is a participle, goes on after a name, is a quoted name from the program, or is spoken of as a field.
    when words ~ '[a-z]{3}ed$|<[*]> [a-z]|^[(]' or after collate "C" ~ '^ (?:is |are )?(?:required|missing|must|field)' then 50
    -- It is an article number such as MUG-RED-XL, or its label says that a name follows.
    when words ~ '^[A-Z]+(?:-[A-Z]+){2,}$' then 5
    when label ~ E'(?:\\m(?:tenant|user|customer|schema|workspace|organi[sz]ation):?|(?:found|exists?|(?:unknown|such|for) \\w+):) $'
      and label !~ 'field|column|code|reason|status|error' then 5
    -- No word introduces it, or one that announces a field or a reason.
    when label !~ '[^]:;,.)>=-] $' or label ~ (
      E'\\m(?:field|column|attribute|property|parameter|argument|variable|header|code|reason|status|state|error|missing|invalid|bad|'
      'not?|cannot|is|are|was|were|be|been|with|because of|(?:due|failed|unable) to|[a-z]{2,}ed) $'
    ) then 50
    -- It is written like an identifier.
    when words ~ '[_.][A-Za-z]|[a-z]{2}[A-Z]|[A-Z]{4}' then 50
    else 5
  end;
end
$$;
