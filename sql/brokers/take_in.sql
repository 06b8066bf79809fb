-- Take in: the dead letters of a broker become tasks, or end the attempts that sent them back. trip.sql defines the
-- terms.
--
-- The broker has accepted these messages, and would deliver a refused batch for ever. So no content is refused: what does
-- not fit is cut or replaced, and max_payload_bytes does not apply.
--
-- A new letter is buried: its consumer has given up already, and sending it back may fan out or break order. It is
-- retried automatically only if the queue's error_rules call its error TRANSIENT, it failed within the source's
-- retry_within, and it would reach no consumer but its own. Recovery may take it later: automatic_redrive.sql.
--
-- Calls for one source are serialised by a lock on its row in rdq.source, which comes before all leases in the lock
-- order. So two intakes that hold the same letter, or equal ones, get the same result as a single intake would.

create or replace function rdq.take_in(queue text, letters jsonb, payloads bytea[], origins bytea[])
returns table (task_id uuid, outcome text, status text)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  source rdq.source;
  ids uuid[];
  arrivals rdq._arrival[];
  later rdq._arrival[];
  answers jsonb;
begin
  perform rdq._require('worker', queue), rdq._hold_queue(queue), rdq._queue(queue);
  ids := rdq._letter_ids(letters, payloads, origins);
  -- Lock the source. Unlike a mere lock, an update also fails a transaction whose snapshot misses the last call's
  -- letters.
  update rdq.source s
  set seen_at = clock_timestamp(), random_id_at = case
    when exists (select from unnest(ids) i (id) where get_byte(uuid_send(i.id), 6) >> 4 <> 5) then clock_timestamp()
    else s.random_id_at
  end
  where s.queue = take_in.queue collate "C"
  returning s.* into source;
  if not found then
    raise sqlstate 'RD004' using
      message = format('queue "%s" is not a source', queue),
      hint = 'Call rdq.source_seen first.';
  end if;
  ids := rdq._unused_ids(ids, letters);
  arrivals := rdq._arrivals(ids, letters, payloads, origins, source.seen_at);
  later := rdq._of_later_stages(arrivals);
  if later <> '{}' then
    arrivals := array(select a from unnest(arrivals) a where a.place not in (select l.place from unnest(later) l));
  end if;
  arrivals := rdq._join_comebacks(source, arrivals);
  select coalesce(jsonb_object_agg(a.place, jsonb_build_array(a.trip_of, a.outcome, a.status)), '{}') into answers
  from unnest(arrivals) a
  where a.outcome is not null;
  answers := answers || rdq._store_letters(source, array(
    select a from unnest(arrivals || later) a where coalesce(a.outcome in ('late', 'new'), true) order by a.place
  ));
  perform rdq._count_strangers(source, arrivals);
  perform rdq._count_retractions(source.queue);
  return query
  select
    coalesce(
      (a.answer ->> 0)::uuid, (select t.id from rdq.task t where t.id = i.id),
      (select p.task_id from rdq.trip p where p.letter_id = i.id limit 1)
    ),
    coalesce(a.answer ->> 1, 'known'), a.answer ->> 2
  from unnest(ids) with ordinality as i (id, place)
  cross join lateral (select answers -> i.place::text) a (answer)
  order by i.place;
end
$$;

comment on function rdq.take_in(text, jsonb, bytea[], bytea[]) is
'Stores up to 10,000 dead letters of a broker. Acknowledge them after the commit. No content is refused, and a batch can be
repeated. `letters` is an array of objects, and the other two arrays have an element for each. Only `id` is required:

- `id`: a UUID of version 5 that is the same at each delivery. Any other version counts as random, and the doctor reports it.
- `redelivered`: give it if two failures can have the same `id`. If it is false, the letter is never `known`, so make it true
  when you repeat a batch. If it is true, the letter is `known` unless the task with its id has been tried since, and
  `failed_at` is missing or later than the stored failure.
- `consumer`: the queue or topic in which the message failed. The handler is named after it.
- `likeness`: a text that stands for key and consumer, and is the same on each trip
- `marker`: the header `rdq-attempt` of a returned message. It does not count if `consumer` and `destination` show that the letter
  failed elsewhere than that message went.
- `keeps_marker`: true if whoever wrote the letter copies headers. Then one without a marker casts no doubt on a redrive.
- `locator`: if the marker may be lost, a part of what `rdq.sent_to` would have got for the message. It casts no doubt on other trips.
  Recovery sends back only letters with `keeps_marker`, or with a `locator` and a `summary` whose `record` is `read` or `unavailable`.
- `fans_out`: true if other consumers would get the message too. Then no rule retries it, and a redrive sends it only once.
  Recovery goes by what `rdq.origins` is told.
- `may_differ`: true if the payload is only the consumer''s copy, which may lack fields. Recovery leaves it out, until `rdq.review_letters`
  is told otherwise.
- `expires_at`: in seconds since 1970. That is its deadline for recovery, and for a redrive by filter.
- `failed_at`: in seconds since 1970; now if it is missing or in the future
- `error`: `{"type", "message", "stack", "detail", "cause"}`. With `"class": "PERMANENT"`, it is never retried unasked.
- `destination`: where it would be sent
- `content_type`; `summary`: a few short texts, which become the task''s headers together with `consumer` and `destination`

A null payload is stored as an empty one. An origin is whatever you need to send the message back, with the same bytes on
each trip. Workers can read it, and see `rdq.origin_of`.

The answers are in the same order. `status` is the state that the call has given the task, and `outcome` one of:

- `new`: a new task. It is a dead letter with the reason `DEAD_LETTERED`, unless `error_rules` call it `TRANSIENT` and it
  is younger than `retry_within`. If it may be a message that rdq sent, that attempt fails, and the header `copy_of` names its task.
- `returned`: a message that rdq sent has failed again, and so has the attempt of that task
- `late`: the same, but the attempt was already presumed to have succeeded. It gets a late failure, and the letter becomes
  a new dead letter with the header `late_failure_of`. The redrive that sent it counts a death instead of the success.
- `known`: the letter was taken in before, or its attempt has already ended otherwise

Errors: RD001, RD002, RD004, RD007, RD010, 55P03.';

-- Returns the ids of a batch. Refuses (RD002) one that has the wrong form.
create or replace function rdq._letter_ids(letters jsonb, payloads bytea[], origins bytea[]) returns uuid[]
language plpgsql immutable
as $$
declare
  count constant integer := case when jsonb_typeof(letters) = 'array' then jsonb_array_length(letters) end;
  ids uuid[];
begin
  if (count <= 10000 and count = cardinality(payloads) and count = cardinality(origins)) is not true then
    raise sqlstate 'RD002' using
      message = 'letters, payloads and origins are not arrays of the same length, or have more than 10000 elements',
      hint = 'Give a JSON object, a payload and an origin for each letter.';
  end if;
  ids := array(select rdq._uuid_or_null(l.letter ->> 'id') from jsonb_array_elements(letters) l (letter));
  if array_position(ids, null) is not null then
    raise sqlstate 'RD002' using
      message = format('letters[%s] has no UUID as its id', array_position(ids, null) - 1),
      hint = 'Give each letter an id that is the same whenever the broker delivers it.';
  end if;
  return ids;
end
$$;

-- Returns the ids for a batch. A letter whose id is in use, but which is a new failure and not a redelivery, gets
-- another id, so that it is not dropped as 'known'. This applies only to letters with the key "redelivered" and no
-- marker.
create or replace function rdq._unused_ids(ids uuid[], letters jsonb) returns uuid[]
language plpgsql
-- Runs with the planner settings of take_in().
as $$
declare
  letter record;
begin
  for letter in
    select g.id, g.place, g.redelivered, g.failed_at
    from (
      select
        g.id, g.place::integer, g.content -> 'redelivered' = 'true' as redelivered, rdq._time_of_letter(g.content, clock_timestamp()) as failed_at,
        row_number() over (partition by g.id order by g.place) as nth
      from rows from (unnest(ids), jsonb_array_elements(letters)) with ordinality g (id, content, place)
      where g.content ->> 'redelivered' is not null and g.content ->> 'marker' is null
    ) g
    where g.nth > 1 or (select true from rdq.task t where t.id = g.id) or (select true from rdq.trip p where p.letter_id = g.id limit 1)
    order by g.place
  loop
    -- Each candidate id is a hash of the one before, so a redelivery of this letter follows the same chain and finds
    -- its task. The twentieth is random, which bounds the search.
    for step in 1 .. 20 loop
      exit when letter.id <> all (ids[:letter.place - 1]) and not exists (
        select
        from (
          select t.id, 1 from rdq.task t where t.id = letter.id
          union all
          select p.task_id, p.attempt_no from rdq.trip p where p.letter_id = letter.id
        ) k (task_id, attempt_no)
        -- The id is taken if the letter is no redelivery. A redelivery may also be a new failure once the stored task
        -- has been tried again; it counts as one unless its failed_at is known and no later than the stored failure.
        where not letter.redelivered or (
          (select true from rdq.lease l where l.task_id = k.task_id)
          or (select true from rdq.attempt a where a.task_id = k.task_id and a.attempt_no = k.attempt_no + 1)
        ) and (select letter.failed_at <= a.finished_at from rdq.attempt a where a.task_id = k.task_id and a.attempt_no = k.attempt_no) is not true
      );
      letter.id := case step when 20 then gen_random_uuid() else encode(substr(sha256(uuid_send(letter.id)), 1, 16), 'hex')::uuid end;
    end loop;
    ids[letter.place] := letter.id;
  end loop;
  return ids;
end
$$;

-- Returns when a letter says that it failed, at most the given moment, or null.
create or replace function rdq._time_of_letter(letter jsonb, moment timestamptz) returns timestamptz
language sql stable
-- Brokers write 0 or -1 for a time that they do not know.
return case when jsonb_typeof(letter -> 'failed_at') = 'number' and letter -> 'failed_at' > '0' then
  to_timestamp(round(least((letter -> 'failed_at')::numeric, extract(epoch from moment)), 6))
end;

-- Returns the time after which the sender of a letter no longer wants it to run, or null.
create or replace function rdq._expiry_of_letter(letter jsonb) returns timestamptz
language sql immutable
-- No content is refused, so a time outside the years 1970 to 9999 counts as the nearest one within them.
return case when jsonb_typeof(letter -> 'expires_at') = 'number' then
  to_timestamp(round(least(greatest((letter -> 'expires_at')::numeric, 0), 253402300799), 6))
end;

-- Reads a UUID in its standard form; null for any other text.
create or replace function rdq._uuid_or_null(content text) returns uuid
language sql immutable
return case when translate(lower(content collate "C"), '123456789abcdef', '000000000000000') = '00000000-0000-0000-0000-000000000000'
  then content::uuid
end;

-- Converts a batch into rows of rdq._arrival. Leaves out letters that were taken in before, and repeats within the
-- batch.
create or replace function rdq._arrivals(ids uuid[], letters jsonb, payloads bytea[], origins bytea[], moment timestamptz)
returns rdq._arrival[]
language plpgsql stable
-- Runs with the planner settings of take_in().
as $$
begin
  return array(
    -- A row constructor, by position, because jsonb_populate_record() would pass each payload through JSON.
    select row(
      g.place, g.id, g.letter, coalesce(g.payload, ''), coalesce(g.origin, ''),
      rdq._likeness(g.letter), g.letter ->> 'marker', coalesce(rdq._time_of_letter(g.letter, moment), moment),
      null, null, null, null
    )::rdq._arrival
    from rows from (unnest(ids), jsonb_array_elements(letters), unnest(payloads), unnest(origins))
      with ordinality as g (id, letter, payload, origin, place)
    where (g.place in (select min(i.place) from unnest(ids) with ordinality as i (id, place) group by i.id)) is true
      and (select t.id from rdq.task t where t.id = g.id) is null
      and (select p.task_id from rdq.trip p where p.letter_id = g.id limit 1) is null
  );
end
$$;

-- Makes a task of each letter, with its failure as attempt 1, and buries it or schedules a retry. Returns a JSON object
-- that maps each letter's place in the batch to [task_id, outcome, status].
create or replace function rdq._store_letters(source rdq.source, letters rdq._arrival[]) returns jsonb
language plpgsql
set enable_nestloop = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  settings constant rdq.queue := rdq._queue(source.queue);
  deadline constant timestamptz := rdq._default_deadline(moment, settings.give_up_after);
  -- dead_at is set no earlier than this, half of keep_dead ago, or retention would delete an old backlog before anybody
  -- has seen it. The attempt keeps the broker's time.
  earliest constant timestamptz := coalesce(moment - settings.keep_dead / 2, '-infinity');
  -- The earliest failure that recovery would take; null unless the queue has the setting "recover".
  oldest constant timestamptz := moment - (select s.within from rdq._recover_setting(source.queue) s);
  retries rdq._ending[];
  deaths rdq.dead[];
  answers jsonb;
begin
  with examined as materialized (
    select
      l.*, n.handler, n.lane, f.failure, c.class, (l.place - 1) * interval '1 microsecond' as nudge,
      b.tries, coalesce(b.created_at, l.failed_at) as since, coalesce(b.created_at, moment) as created_at,
      coalesce(b.give_up_at, deadline) as give_up_at,
      case
        when oldest is null then null
        when coalesce(b.created_at, l.failed_at) < oldest then 'old'
        -- Only the first reason is stored, so test the permanent ones first. Otherwise a review could clear a temporary
        -- reason, and let recovery send a letter that may be a copy.
        when b.is_same is not true
          and (l.marker is not null or l.outcome is not null or rdq._may_loop(source, letters[l.ordinality], null)) then 'copy'
        else coalesce(rdq._obstacle(l.letter, rdq._is_traceable(l.letter)), 'allowed')
      end as finding,
      c.class = 'TRANSIENT' and l.marker is null and l.outcome is null and l.failed_at > moment - source.retry_within
        and (not source.returns or l.letter ->> 'destination' is not null) and not rdq._fans_out(l.letter)
        and not rdq._may_loop(source, letters[l.ordinality], (select rdq._sent_excerpts(source.queue))) as may_retry
    from unnest(letters) with ordinality l
    cross join lateral (select rdq._handler_of(l.letter ->> 'consumer', source.queue) offset 0) h (handler)
    cross join lateral (select h.handler, rdq._lane_of(null, h.handler, settings.lane_by) as lane) n
    cross join lateral (select rdq._failure_of(l.letter) offset 0) f (failure)
    cross join lateral (select rdq._classify(f.failure ->> 'class', rdq._clip_type(f.failure ->> 'type'), settings.error_rules) offset 0) c (class)
    left join lateral (
      select b.is_same, b.tries, (b.task).created_at, (b.task).give_up_at from rdq._sent_before(letters[l.ordinality]) b
      where l.outcome = 'late' and oldest is not null offset 0
    ) b on true
  ),
  rounds as materialized (
    select jsonb_object_agg(r.place, r.round) as by_place
    from (
      select e.letter ->> 'destination' as destination, array_agg(e.place) as places
      from examined e
      where oldest is not null and e.outcome is null and (e.may_retry or e.finding = 'allowed' and e.class <> 'PERMANENT')
      group by 1
    ) d
    cross join lateral rdq._take_rounds(source.queue, d.destination, d.places) r
  ),
  judged as not materialized (
    select
      e.*, case e.round when 20 then 'may_loop' else e.finding end as recovery, e.may_retry and e.round is distinct from 20 as is_retried
    -- Look the round up in a JSON object. A join would lose the order of the letters, in which their retries are
    -- claimed.
    from (select e.*, ((select r.by_place from rounds r) ->> e.place::text)::integer as round from examined e) e
  ),
  stored as (
    insert into rdq.task (id, queue, handler, payload, content_type, headers, give_up_at, created_at, lane, seq)
    select
      j.id, source.queue, j.handler, j.payload,
      case when length(j.letter ->> 'content_type') <= 240 and j.letter ->> 'content_type' collate "C" ~ '^[ -~]+$'
        then rdq._stored_type(j.letter ->> 'content_type')
        else 'application/octet-stream'
      end,
      nullif(coalesce(rdq._letter_headers(j.letter, case j.outcome when 'late' then j.trip_of end), '{}') || jsonb_strip_nulls(
        jsonb_build_object('copy_of', case j.outcome when 'new' then j.trip_of end, 'rdq_recovery', j.recovery, 'rdq_tries', j.tries::text)
          || jsonb_build_object('rdq_round', j.round::text, 'rdq_traceable', case
            when j.recovery in ('no_destination', 'may_differ') and rdq._is_traceable(j.letter) then 'true'
          end)
      ), '{}'),
      j.give_up_at + j.nudge, j.created_at + j.nudge, j.lane, rdq._last_seq(source.queue, j.lane, settings.lane_order, moment) + j.place
    from judged j
  ),
  kept as (
    insert into rdq.origin (task_id, likeness, content)
    select j.id, j.likeness, j.origin from judged j
    -- A row may be left from a task with this id that somebody has deleted by hand.
    on conflict do nothing
  ),
  recorded as (
    insert into rdq.attempt (task_id, attempt_no, life, queue, outcome, error_class, error_type, message, stack, detail, finished_at, life_deadline)
    select
      j.id, 1, 0, source.queue, 'FAILED', j.class, a.error_type, a.message, rdq._store_stack(source.queue, a.stack, a.message), a.detail, j.failed_at,
      rdq._expiry_of_letter(j.letter)
    from judged j
    cross join lateral rdq._read_failure(j.failure, source.queue) a
    where not j.is_retried
    on conflict do nothing
  )
  select
    array_agg(row(j.id, 1, source.queue, 0, null, null, null, deadline, 'FAILED', j.failed_at, j.ordinality, null, null)::rdq._ending)
      filter (where j.is_retried),
    array_agg(rdq._dead_on_arrival(j.id, source.queue, rdq._after_equals(source.queue, greatest(j.since, earliest)) + j.nudge))
      filter (where not j.is_retried),
    jsonb_object_agg(j.place, jsonb_build_array(j.id, coalesce(j.outcome, 'new'), 'DEAD'))
  into retries, deaths, answers
  from judged j;
  if deaths is not null then
    perform rdq._bury(deaths);
  end if;
  if retries is not null then
    select answers || jsonb_object_agg(l.place, jsonb_build_array(l.id, 'new', c.status)) into answers
    from rdq._conclude(retries, array(select rdq._failure_of(f.letter) from unnest(letters) f)) c
    join unnest(letters) l on l.id = c.task_id;
    -- _conclude() notifies nobody, because its caller is normally a worker that will claim again. But in a source that
    -- does not send back, other workers run the tasks.
    perform rdq._wake_workers(array[source.queue]);
  end if;
  return coalesce(answers, '{}');
end
$$;

-- Tells whether sending a letter back would repeat it for consumers that have not failed.
create or replace function rdq._fans_out(letter jsonb) returns boolean
language sql immutable
return letter -> 'fans_out' is not distinct from 'true';

-- Returns the ticket of a new letter that is not retried, for _bury().
create or replace function rdq._dead_on_arrival(task_id uuid, queue text, dead_at timestamptz) returns rdq.dead
language plpgsql immutable
as $$
declare
  death rdq.dead := rdq._new_death(task_id, queue, 0, 'DEAD_LETTERED');
begin
  death.dead_at := dead_at;
  return death;
end
$$;

-- Returns the handler's name for a letter: the queue or topic in which it failed (consumer), made a valid name if
-- necessary. If nothing is left of that, it is the name of the source's queue.
create or replace function rdq._handler_of(consumer text, queue text) returns text
language sql immutable
return case when rdq._is_name(consumer) then consumer else coalesce(
  nullif(ltrim(regexp_replace(lower(left(consumer, 240) collate "C"), '[^a-z0-9._-]+', '-', 'g'), '._-'), ''), queue
) end;

-- Returns the error of a letter, as a failure for rdq. The letter's own class is kept only if it is PERMANENT, so that
-- only the queue's error_rules can cause an automatic retry.
create or replace function rdq._failure_of(letter jsonb) returns jsonb
language sql immutable
return case
  when jsonb_typeof(letter -> 'error') is distinct from 'object' then '{}'
  when letter #>> '{error,class}' = 'PERMANENT' then letter -> 'error'
  else (letter -> 'error') - 'class' - 'chains'
end - 'rdq_stack';

-- Returns the headers of a letter's task: where it came from, and where it will go.
create or replace function rdq._letter_headers(letter jsonb, late_failure_of uuid) returns jsonb
language plpgsql immutable
as $$
declare
  own constant jsonb := jsonb_strip_nulls(jsonb_build_object(
    'consumer', left(letter ->> 'consumer', 255), 'destination', left(letter ->> 'destination', 255), 'late_failure_of', late_failure_of
  ));
  given jsonb := case jsonb_typeof(letter -> 'summary') when 'object' then letter -> 'summary' else '{}' end;
begin
  -- Cut the summary so that it passes _check_headers(). An edit or an import of the task will have to pass that check.
  if pg_column_size(given) > 2000 or given @? 'strict $.keyvalue() ? (@.key starts with "rdq." || @.value.type() != "string")' then
    given := (
      select coalesce(jsonb_object_agg(left(s.key, 30), left(s.value, 140)), '{}')
      from (select s.* from jsonb_each_text(given) s where s.value is not null and not starts_with(s.key, 'rdq.') limit 12) s
    );
  end if;
  return nullif(given - '{consumer,destination,late_failure_of,rdq_recovery,rdq_round,rdq_traceable,rdq_tries}'::text[] || own, '{}');
end
$$;
