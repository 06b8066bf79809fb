-- Hit: in which part of a task a search finds its term, and how the search describes that task.
--
-- The parameters sieves and pattern are the term in the two forms that _has() takes: LIKE patterns as a prefilter, and
-- a regular expression (letters/term.sql).

-- Returns the parts of a task that contain a term: dedupe key, header, payload, lane, a payload from before an edit,
-- and saved values. hidden has the paths that are redacted for the caller. Unless it is empty, a broker's headers,
-- earlier payloads and saved values are not searched.
create or replace function rdq._parts_with(
  task_id uuid, dedupe_key text, lane text, headers jsonb, payload bytea, is_edited boolean, hidden jsonb, sieves bytea[], pattern text
) returns table (part text, content text)
language sql stable
-- The planner inlines this function into the calling query.
as $$
  select 'dedupe_key', dedupe_key collate "C" where rdq._has(dedupe_key, sieves, pattern)
  union all
  select 'header', h.key || '=' || h.value
  -- Skip the header rdq_settings, which has the session's time zone. A search for a person called Sofia must not offer
  -- every task from Europe/Sofia for erasure.
  from jsonb_each_text(headers - 'rdq_settings') h
  where rdq._has(headers::text, sieves, '') and rdq._has(h.key || '=' || h.value, sieves, pattern)
  union all
  select 'payload', rdq._readable(payload) where rdq._has(payload, sieves, pattern)
  union all
  select 'lane', lane where rdq._has(lane, sieves, pattern)
  union all
  select 'header', rdq._readable(o.content)
  from rdq.origin o
  -- The "exists" runs once, and saves a lookup for each task in an installation without brokers.
  where (select exists (select from rdq.origin)) and hidden = '[]' and o.task_id = _parts_with.task_id
    and rdq._has(o.content, sieves, pattern)
  union all
  select 'edit', rdq._readable(decode(a.before ->> 'payload', 'base64'))
  from rdq.audit a
  where is_edited and hidden = '[]' and a.task_id = _parts_with.task_id
    and rdq._has(decode(a.before ->> 'payload', 'base64'), sieves, pattern) and rdq._hidden_by_queue() -> a.queue = '[]'
  union all
  select s.kind, concat(s.value, s.problem)
  from rdq._saved_values(_parts_with.task_id) s
  where (select exists (select from rdq.saved_value)) and hidden = '[]'
    and rdq._has(concat(s.value, s.problem), sieves, pattern)
$$;

-- Tells whether a part of _parts_with() was saved by a handler, and not submitted.
create or replace function rdq._is_saved_part(part text) returns boolean
language sql immutable
return part in ('checkpoint', 'result');

-- Returns the key "matches" of a hit: up to ten excerpts around the term, from what was submitted, or else from an
-- error. hidden is as for _errors_with(), so they are cut from the texts that the caller may read. passages are
-- the _passages() of the payload that the caller may read.
create or replace function rdq._excerpts(task_id uuid, passages bytea, hidden jsonb, sieves bytea[], pattern text)
returns jsonb
language plpgsql stable
-- Runs with the planner settings of _scan_tasks().
as $$
begin
  return to_jsonb(array(
    with submitted as materialized (
      select p.part, rdq._split_at_term(p.content, sieves, pattern) as pieces
      from rdq.task t
      -- The empty pattern takes all that passes the sieves, so that only the split pays for the real one.
      cross join rdq._parts_with(
        t.id, t.dedupe_key, t.lane, t.headers, passages, t.first_payload_hash is not null, hidden, sieves, ''
      ) p
      where t.id = task_id
    )
    select jsonb_build_object(
      'found_in', s.part, 'excerpt', rdq._one_line(right(s.pieces[n], 30) || '[term]' || left(s.pieces[n + 1], 20)),
      'field', substring(
        right(s.pieces[n], 200) from E'(?:^|["?& ])([A-Za-z_][\\w.-]*)(?:\\\\*" *:(?:(?!" *:)[^{}])*|=[^=&"]*)$'
      )
    )
    from (
      select * from submitted
      union all
      select e.part, rdq._split_at_term(e.content, sieves, pattern)
      from rdq._errors_with(task_id, hidden, sieves, pattern) e (part, content)
      where not exists (select from submitted o where cardinality(o.pieces) > 1)
    ) s
    cross join generate_series(1, cardinality(s.pieces) - 1) n
    limit 10
  ));
end
$$;

-- Splits a text at its first three matches of a term. More would be slow, because each is searched from the start.
create or replace function rdq._split_at_term(content text, sieves bytea[], pattern text) returns text[]
language plpgsql stable
as $$
declare
  most_matches constant integer := 3;
  mark constant text := chr(1);
  marked text collate "C" := replace(content, mark, ' ');
  before text collate "C";
begin
  for match in 1 .. most_matches loop
    before := marked;
    marked := regexp_replace(marked, pattern, mark);
    exit when marked = before or not rdq._passes(convert_to(marked, 'UTF8'), sieves);
  end loop;
  return string_to_array(marked, mark);
end
$$;

-- Finds the latest attempt of a task that contains a term, and returns where: error_type, message, stack or detail.
-- hidden is as for _parts_with(), or null for a viewer. Unless it is empty, only the redacted message is searched.
-- content is the text that was searched; the planner leaves it out for a caller that reads only part.
create or replace function rdq._errors_with(task_id uuid, hidden jsonb, sieves bytea[], pattern text)
returns table (part text, content text)
language sql stable
-- The planner inlines this function into the calling query.
as $$
  select f.part, case f.part
    when 'error_type' then a.error_type collate "C"
    when 'message' then case when hidden = '[]' then a.message else rdq._redacted_message(a.message) end
    when 'stack' then coalesce(
      (select rdq._restored(a.stack, s.content, a.message) from rdq._shared_stack(a.queue, a.stack) s (content)),
      a.stack
    )
    when 'detail' then a.detail::text
  end
  from rdq.attempt a
  cross join lateral (
    select case
      when rdq._has(a.error_type, sieves, pattern) then 'error_type'
      when hidden is distinct from '[]' then (
        select 'message' from rdq._redacted_message(a.message) r (message) where rdq._has(r.message, sieves, pattern)
      )
      when rdq._has(a.message, sieves, pattern) then 'message'
      when a.stack is not null and coalesce(
        (
          select rdq._has(r.stack, sieves, pattern)
          from (select rdq._restored(a.stack, s.content, a.message) from rdq._shared_stack(a.queue, a.stack) s (content) offset 0) r (stack)
        ),
        rdq._has(a.stack, sieves, pattern)
      ) then 'stack'
      when rdq._has(a.detail::text, sieves, pattern) then 'detail'
    end as part
    offset 0
  ) f
  where a.task_id = _errors_with.task_id and f.part is not null
  order by a.attempt_no desc
  limit 1
$$;

-- Adds to a hit of a search the task's queue, status, handler and summary. Other kinds of hits are returned unchanged.
create or replace function rdq._described(hit jsonb, term text) returns jsonb
language plpgsql stable
-- Runs with the planner settings of search().
as $$
declare
  task rdq.tasks;
begin
  if hit ->> 'kind' <> 'task' then
    return hit;
  end if;
  select t.* into task from rdq.tasks t where t.task_id = (hit ->> 'id')::uuid;
  return hit || jsonb_build_object(
    'queue', task.queue, 'status', task.status, 'handler', task.handler, 'created_at', task.created_at, 'summary', rdq._task_in_words(task),
    'carries', coalesce((hit -> 'carries')::boolean, hit ->> 'found_in' = 'dedupe_key' or length(rdq._pasted(term)) = 32, false)
  );
end
$$;

-- Describes the state of a task in one line, such as "next attempt in 5 minutes; failed with KeyError".
create or replace function rdq._task_in_words(task rdq.tasks) returns text
language plpgsql stable
-- Runs with the planner settings of search().
as $$
declare
  moment constant timestamptz := clock_timestamp();
  error constant text := rdq._one_line(nullif(concat_ws(': ', task.last_error_type, task.last_message), ''));
begin
  return case task.status
    when 'SUCCEEDED' then
      concat(case when task.presumed then 'sent back, and not returned by ' else 'delivered ' end, rdq._utc_minute(task.finished_at))
    when 'PENDING' then concat(
      coalesce(
        (
          select 'waits behind a dead letter of its lane'
          from rdq.queue q, rdq._head_of(q, rdq._lane_id(task.queue, task.lane)) h
          where q.queue = task.queue and q.lane_order = 'strict' and h.status = 'DEAD'
        ),
        'next attempt ' || case when task.next_attempt_at > moment then 'in ' || rdq._in_words(task.next_attempt_at - moment) else 'is due' end
      ),
      (
        select case h.hold when 'queue_paused' then ', but its queue is paused' when 'paused' then ', but its lane is paused' when 'breaker' then ', but its lane is held' end
        from rdq._hold_reason(task.queue, rdq._lane_id(task.queue, task.lane)) h (hold)
      ),
      coalesce(
        (
          select concat('; snoozed', ' (' || rdq._one_line(rdq._shown_message(s.message, task.queue)) || ')')
          from rdq._final_snooze(task.task_id, task.redrive_count) s
        ),
        '; failed with ' || error
      )
    )
    when 'IN_FLIGHT' then coalesce(
      'sent back to its broker ' || rdq._in_words(moment - task.sent_at) || ' ago',
      (
        select case w.code
          when 'lease_expired' then 'its lease expired ' || rdq._in_words(moment - l.expires_at) || ' ago'
          when 'runner_lost' then 'claimed by a runner that may have died'
          else 'running for ' || rdq._in_words(moment - l.claimed_at)
        end
        from rdq.lease l, (select y.code from rdq.why(task.task_id) y limit 1) w
        where l.task_id = task.task_id
      )
    )
    when 'DEAD' then concat(
      (select 'archived, ' from rdq.archived a where a.task_id = task.task_id),
      case task.dead_reason
        when 'CANCELLED' then 'cancelled'
        when 'BEHIND' then 'dead behind another task of its lane'
        when 'DEADLINE' then concat('dead of its deadline', ', after ' || error)
        when 'VANISHED' then 'dead of workers that vanished'
        when 'UNROUTABLE' then 'dead, because no worker has its handler'
        else concat('dead', ' of ' || error)
      end
    )
  end;
end
$$;
