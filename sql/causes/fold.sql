-- Folding: fingerprints whose messages differ only by a name are shown as one cause.
--
--   wording   a message with its ids and numbers masked, as it goes into the fingerprint (base/fingerprint.sql)
--   frames    the part of the stack trace that goes into the fingerprint
--   family    the fingerprints that share handler, error type and frames, and so differ only in their wordings
--   slot      a place at which the wordings of a family differ
--   form      a wording with <*> in the slots that hold names
--   member    a fingerprint that belongs to a folded cause
--
-- One message does not show whether "acme" is a tenant or the reason for the error, so the fingerprint keeps that word.
-- Many messages do show it. How many different values a slot needs to be folded depends on the words in and around it:
--
--   sync tenant acme: connection refused   the word before it says that it is a name: 5 values
--   payment refused: Account Dormant       it may be a reason or a field, of which there are few: 50 values
--   sync tenant acme was deleted           it says what went wrong, or is a code: it is never folded
--
-- Nothing is stored. All failures of a fingerprint have the same wording, and the name of a folded cause is a hash of
-- its family and form. So the name depends neither on which tasks are read nor on which members exist.
--
-- A call considers its first 5,000 fingerprints, at two index lookups each. It reads stack traces only where five share
-- handler and error type, and compares words only where they share frames too. Apart from sorting, it takes linear
-- time.

-- Returns the cause of each of the distinct fingerprints of one queue. task_ids has, for each, a dead or retrying task whose last
-- failure has it. A fingerprint that is not folded is its own cause, and has no pattern. A pattern is made of whole
-- messages; whoever may not see those gets _redacted_pattern().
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
    -- kin counts the fingerprints that are alike so far. Look up the handler only where at least five share the error
    -- type.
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
    -- Extracting the frames is the slowest step, so do it once for all stacks that differ only by the message in them.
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
    -- Keep only fingerprints that today's rule gives for this wording. That leaves out a cause that the failure has
    -- named explicitly, and a fingerprint from an earlier release, whose tasks may have different wordings.
    where w.fingerprint = rdq._fingerprint_hash(w.handler, w.error_type, w.wording, w.frames)
    group by w.handler, w.error_type, w.frames
    having count(*) >= 5
  loop
    folded := folded || array(
      select jsonb_build_object(
        'members', c.members, 'pattern', rdq._shared_pattern(c.messages),
        'cause', rdq._folded_name(family.handler, family.error_type, c.form, family.frames)
      )
      from (
        select m.form collate "C", array_agg(m.fingerprint) as members,
          array_agg(m.message order by m.fingerprint collate "C") as messages
        from unnest(family.members, family.messages, rdq._forms(family.wordings)) m (fingerprint, message, form)
        group by 1
        having count(*) >= 5
      ) c
    );
  end loop;
  select jsonb_object_agg(m.member, c.cause - 'members') into causes
  from unnest(folded) c (cause)
  cross join jsonb_array_elements_text(c.cause -> 'members') m (member);
  return query
  select f.member, coalesce(causes -> f.member ->> 'cause', f.member), causes -> f.member ->> 'pattern' from unnest(fingerprints) f (member);
end
$$;

-- Returns how many members of a folded cause its pattern is made of.
create or replace function rdq._pattern_members() returns integer
language sql immutable
return 50;

-- Returns the first of these messages, with <*> for the words that not all of them have.
create or replace function rdq._shared_pattern(messages text[]) returns text
language plpgsql immutable
as $$
declare
  compared constant text[] := messages[:rdq._pattern_members()];
  shared constant jsonb := rdq._frequent_words(compared, null, cardinality(compared));
begin
  return (select rdq._pattern(p.form) from rdq._message_pattern(compared[1], shared) p);
end
$$;

-- Returns the pattern of a folded cause from redacted messages. task_ids has a task of each member. To redact the whole
-- pattern is not enough: a <*> may have replaced the quotation mark or the line break by which data is known.
create or replace function rdq._redacted_pattern(task_ids uuid[]) returns text
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  message_length constant integer := 200;
begin
  return rdq._shared_pattern(array(
    select rdq._redacted_message(left(a.message, message_length))
    from unnest(task_ids[:rdq._pattern_members()]) t (id)
    cross join lateral rdq._defining_failure(t.id) a
  ));
end
$$;

-- Returns the attempt from which a task has its fingerprint: its last failure. An extra attempt is passed over if the
-- dead letter still shows another error, and so is a snooze, unless the task has died of snoozing.
create or replace function rdq._defining_failure(task_id uuid) returns setof rdq.attempt
language sql stable
-- The planner inlines this function into the calling query. Reads the index attempt_pkey backwards.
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

-- Returns the name of a folded cause: a hash of the family and the form that its members share.
create or replace function rdq._folded_name(handler text, error_type text, form text, frames text) returns text
language sql stable
-- No wording contains the control character 0x1e, so the name cannot be the fingerprint of a single wording.
return rdq._fingerprint_hash(handler, error_type, E'\x1e' || form, frames);

-- Returns the form of each wording of a family, as _outline() normalises it: with <*> in the slots that hold names.
create or replace function rdq._forms(wordings text[]) returns text[]
language plpgsql stable
-- Runs with the planner settings of _fold().
as $$
declare
  forms text[] collate "C" := array(select replace(translate(w.wording, E'\x1e', ''), '<value>', '<id>') from unnest(wordings) w (wording));
  distinct_forms text[] collate "C";
  counts jsonb;
  masked jsonb;
begin
  -- Each round masks only the rarest words. So a later round finds another slot, or the first name that was frequent
  -- because many surnames share it.
  for round in 1 .. 3 loop
    distinct_forms := array(select distinct unnest(forms));
    counts := rdq._frequent_words(distinct_forms, null, 1);
    with slot as materialized (
      select f.form, s.*, split_part(rtrim(s.before), ' ', -1) as label, rdq._values_needed(s.before, s.content, s.after) as needs
      from unnest(distinct_forms) f (form)
      cross join lateral rdq._slots(f.form, counts) s
    ),
    -- Decide for each slot whether it holds names (varies). Its values vote: if over two thirds of them look like
    -- names, 5 distinct values are enough, otherwise 50. If an earlier round has masked the slot in some wordings, mask
    -- it in all.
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

-- Normalises a form for comparing: drops the punctuation ":", "." and ",", and treats <id> as <*>.
create or replace function rdq._outline(form text) returns text
language sql immutable
-- A name with a digit was masked as <id> together with the punctuation after it, so punctuation cannot be compared.
return rdq._pattern(translate(replace(form collate "C", '<id>', '<*>'), ':.,', ''));

-- Finds the candidate slots of a form: the runs of its rarest words, by the word counts in counts. Returns a row for
-- each run (content), with the text before and after it. outline is the form with all runs masked. ending is the same
-- as "after" for the last run, and empty for the others.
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
    -- Mark a rare word by enclosing it in 0x1e. A word with a digit is never marked: the only digits that a wording
    -- still has are error codes.
    elsif word !~ E'[0-9]|<id>|^\\s*$' then
      word := E'\x1e' || overlay(word placing E'\x1e' from length(rtrim(word, E' \n:;,.')) + 1 for 0);
    end if;
    marked := marked || word;
  end loop;
  -- Split at the marks, so that odd elements are fixed text and even ones are runs of rare words. A form with fewer
  -- than two frequent words resembles no other, and has no slots.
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

-- Judges one value of a slot, content, together with the text before and after it. Returns how many distinct values the
-- slot needs to be folded: 5 if this one looks like a name, 50 if it may be a reason or a field, and null for never.
create or replace function rdq._values_needed(before text, content text, after text) returns integer
language plpgsql immutable
as $$
declare
  label constant text collate "C" := lower(right(before, 40) collate "C");
  words constant text collate "C" := content;
begin
  return case
    -- The value says what went wrong, as "not found" or "was deleted" do.
    when translate(lower(words), '_', ' ') ~ E'\\m(?:is|are|was|were|has|have|does|not?|cannot|too|because|error|timeout|invalid|missing)\\M'
      or words ~ E' [a-z]{3,}ed\\M' then null
    -- The value ends in a participle ("expired"), continues after a masked name, or begins with "(" as a quoted name
    -- from the program does. Or the next words speak of it as a field ("... is required").
    when words ~ '[a-z]{3}ed$|<[*]> [a-z]|^[(]' or after collate "C" ~ '^ (?:is |are )?(?:required|missing|must|field)' then 50
    -- The value is an article number such as MUG-RED-XL, or the words before it announce a name ("tenant", "not
    -- found:").
    when words ~ '^[A-Z]+(?:-[A-Z]+){2,}$' then 5
    when label ~ E'(?:\\m(?:tenant|user|customer|schema|workspace|organi[sz]ation):?|(?:found|exists?|(?:unknown|such|for) \\w+):) $'
      and label !~ 'field|column|code|reason|status|error' then 5
    -- No word stands directly before the value, or one that announces a field or a reason ("column", "status", "failed
    -- to").
    when label !~ '[^]:;,.)>=-] $' or label ~ (
      E'\\m(?:field|column|attribute|property|parameter|argument|variable|header|code|reason|status|state|error|missing|invalid|bad|'
      'not?|cannot|is|are|was|were|be|been|with|because of|(?:due|failed|unable) to|[a-z]{2,}ed) $'
    ) then 50
    -- The value is written like an identifier of the program: snake_case, a.b, camelCase or UPPERCASE.
    when words ~ '[_.][A-Za-z]|[a-z]{2}[A-Z]|[A-Z]{4}' then 50
    else 5
  end;
end
$$;
