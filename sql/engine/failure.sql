-- Failure: turns what a worker has reported, or a producer submitted, into the columns of an attempt.
--
-- In an outage, hundreds of tasks fail alike. So the failures of a batch that differ only in their messages are read
-- once, and each stack is stored once.

-- Returns failures[number] for each number, as an attempt in the queue beside that number stores it. Stores the stacks, so the
-- caller must insert these attempts in the same transaction.
create or replace function rdq._store_failures(failures jsonb[], numbers integer[], queues text[], are_submitted boolean)
returns rdq._failure[]
language plpgsql
as $$
declare
  moment constant timestamptz := clock_timestamp();
  stored rdq._failure[] := array_fill(null::rdq._failure, array[cardinality(numbers)]);
  -- Not in the query below: a loop's query gets a flat copy of an array, in which each subscript walks from the start.
  kinds constant text[] collate "C" := array(
    select coalesce(rdq._apart_from_message(failures[g.number]), g.number::text) from unnest(numbers) g (number)
  );
  given record;
  own jsonb;
  failed_at timestamptz;
  last_queue text collate "C";
  last_number integer;
  was_marked boolean;
  last_shared text collate "C";
  stack text;
  its_message text;
  last_read integer;
begin
  -- Stacks that are stored as one come together, so a failure whose stack is not new has that of the failure before it.
  -- One that names a stack stores that of the named failure, whose message the template leaves out.
  for given in
    select g.queue, g.number, g.numbers, g.places, f.error_class, f.error_type, f.message, f.detail,
      m.stack is not null as is_marked,
      coalesce(m.stack, f.stack) collate "C" as shared, nullif(rdq._stack_number(failures, g.number), g.number) as named
    from (
      select
        g.queue collate "C", min(g.number) as number, failures[min(g.number)] as failure,
        array_agg(g.number) as numbers, array_agg(g.place) as places
      from unnest(queues, numbers, kinds) with ordinality g (queue, number, kind, place)
      group by 1, g.kind
    ) g
    cross join lateral (select f.* from rdq._read_failure(g.failure, g.queue) f offset 0) f
    cross join lateral (select rdq._padded_template(f.stack, f.message) offset 0) m (stack)
    order by g.queue, named nulls first, is_marked, shared
  loop
    if (given.queue = last_queue and (given.named = last_number or given.is_marked = was_marked and given.shared = last_shared)) is not true then
      last_queue := given.queue;
      last_number := coalesce(given.named, given.number);
      was_marked := given.is_marked;
      last_shared := given.shared;
      stack := rdq._kept_stack(failures[last_number] ->> 'stack');
      its_message := rdq._kept_message(failures[last_number] ->> 'message');
      stack := case
        when are_submitted and rdq._is_serializable() then rdq._copy_stack(given.queue, stack, its_message)
        else rdq._store_stack(given.queue, stack, its_message)
      end;
    end if;
    -- This failure stands for all in given.numbers, so no class or mark may depend on its message.
    own := failures[given.number];
    if are_submitted and own @> '{"class": "PERMANENT", "gave_up": {}}' then
      own := own -> 'gave_up';
      given.error_class := rdq._class_for_recovery(own, given.queue);
    end if;
    given.detail := rdq._without_marks(given.detail);
    if own -> 'has_begun' = 'true'
      or given.error_class = 'TRANSIENT' and (rdq._is_only_unsent(own, given.queue) or rdq._is_bare_503(own, moment))
    then
      given.detail := rdq._with_mark(given.detail, 'rdq_begun', 'true');
    elsif given.error_class = 'AMBIGUOUS' and failures[given.number] ? 'raised' then
      if rdq._is_busy_failure(failures[given.number], (rdq._queue(given.queue)).error_rules) then
        given.detail := rdq._with_mark(given.detail, 'rdq_busy', 'true');
        if rdq._meets_itself(failures[given.number]) then
          given.detail := rdq._with_mark(given.detail, 'rdq_begun', 'true');
        end if;
      elsif rdq._is_refused_mail(failures[given.number]) then
        given.detail := rdq._with_mark(given.detail, 'rdq_refused', 'true');
      end if;
    end if;
    failed_at := case when are_submitted then rdq._failed_at(failures[given.number], moment) end;
    last_read := given.number;
    for member in 1 .. cardinality(given.places) loop
      if given.numbers[member] <> last_read then
        last_read := given.numbers[member];
        given.message := rdq._kept_message(failures[last_read] ->> 'message');
      end if;
      stored[given.places[member]] :=
        row(given.error_class, given.error_type, given.message, stack, given.detail, failed_at)::rdq._failure;
    end loop;
  end loop;
  return stored;
end
$$;

-- Returns a text that two failures share only if they differ in nothing but their messages. Returns null for one with a
-- stack or a detail of its own, which may be long.
create or replace function rdq._apart_from_message(failure jsonb) returns text
language sql immutable
return case
  when jsonb_typeof(failure) = 'object' and not failure ?| '{stack,detail}' then (failure - 'message')::text
end;

-- Returns one row with the class of a failure, and its texts as they are stored (base/url.sql).
create or replace function rdq._read_failure(failure jsonb, queue text)
returns table (error_class text, error_type text, message text, stack text, detail jsonb)
language sql stable
-- Inlined into its callers.
as $$
  select
    coalesce(failure ->> 'class', (
      select rdq._classify(
        case when failure ? 'chains' then rdq._classify_chains(failure -> 'chains', q.error_rules) end,
        rdq._clip_type(failure ->> 'type'), q.error_rules
      )
      from rdq.queue q
      where q.queue = _read_failure.queue collate "C"
    )),
    rdq._clip_type(failure ->> 'type'), rdq._kept_message(failure ->> 'message'), rdq._kept_stack(failure ->> 'stack'),
    rdq._kept_detail(case
      -- These are how some languages write "none". As a name, they would join unrelated failures.
      when failure -> 'cause' not in ('false', '{}', '[]') then rdq._with_cause(d.detail, failure ->> 'cause')
      else rdq._clip_detail(d.detail)
    end)
  from (
    select coalesce(
      nullif(failure -> 'detail', 'null'),
      case when failure ? 'chains' then rdq._answer_detail(failure -> 'chains') end,
      case when failure ?| '{hints,chains}' then rdq._denial_detail(failure) end
    )
    offset 0
  ) d (detail)
$$;

-- Returns the own class of an error on which a producer has given up, if recovery may repeat that work; otherwise PERMANENT.
create or replace function rdq._class_for_recovery(gave_up jsonb, queue text) returns text
language sql stable
as $$
  select coalesce(min(f.error_class), 'PERMANENT')
  from rdq._recover_setting(queue), rdq._read_failure(gave_up, queue) f
  where f.error_class = 'TRANSIENT' or f.error_class = 'AMBIGUOUS' and gave_up -> 'retried' = 'true'
$$;

-- Tells whether a TRANSIENT failure has its class only because a connection was not made, and not from its handler, an
-- HTTP answer or one of the queue's error_rules.
create or replace function rdq._is_only_unsent(failure jsonb, queue text) returns boolean
language plpgsql stable
as $$
declare
  -- It takes what the rule for "unsent" would have decided.
  catch_all constant jsonb := '{"match": "*", "class": "AMBIGUOUS"}';
begin
  if failure ->> 'class' is not null or not failure @> '{"chains": [[{"unsent": true}]]}' then
    return false;
  end if;
  return exists (
    select
    from jsonb_array_elements(failure -> 'chains') c (chain)
    where rdq._classify_chain(
      jsonb_path_query_array(c.chain, '$[*] ? (!exists(@.before_rules))'), (rdq._queue(queue)).error_rules || catch_all
    ) <> 'TRANSIENT'
  );
end
$$;

-- Tells whether a failure is a callback's 503 that has no response rule, and asks for no wait. A gateway such as Envoy
-- answers so if it loses the receiver after it has passed the request on.
create or replace function rdq._is_bare_503(failure jsonb, moment timestamptz) returns boolean
language sql stable
-- Only a callback's detail has "sent". The same type from an SDK is what the handler has made of an answer.
return case when failure @> '{"type": "http.503", "detail": {"sent": true}}' and failure ->> 'class' is null
  then (rdq._answer_waits(failure #> '{chains,0,0}', moment)).asked is null
  else false
end;

-- Tells whether the work of a submitted failure may have been done, and its task runs once.
create or replace function rdq._awaits_a_person(
  error jsonb, queue text, handler text, max_attempts integer default null
) returns boolean
language plpgsql stable
as $$
declare
  own constant jsonb := case when error @> '{"class": "PERMANENT", "gave_up": {}}' then error -> 'gave_up' else error end;
begin
  return rdq._runs_once(rdq._handler_policy(queue, handler, max_attempts), handler, max_attempts) and (
    select f.error_class = 'AMBIGUOUS' or f.error_class = 'TRANSIENT' and rdq._is_only_unsent(own, queue)
    from rdq._read_failure(own, queue) f
  );
end
$$;

-- Returns the earliest time of the next attempt that a failure asks for, or null.
create or replace function rdq._asked_until(policy rdq.queue, failure jsonb, give_up_at timestamptz, moment timestamptz)
returns timestamptz
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return moment + rdq._requested_wait(failure, policy.backoff_cap, policy.jitter, give_up_at - moment);
end
$$;

-- Returns when a submitted failure happened: its "at", otherwise the moment. Refuses (RD002) an "at" that is not a
-- time.
create or replace function rdq._failed_at(error jsonb, moment timestamptz) returns timestamptz
language sql stable
-- The producer's clock may be ahead of the database's.
return least(rdq._zoned_time('error.at', error ->> 'at'), moment);
