-- Schedule: finds a queue that gives a bug fewer attempts than its max_attempts or its ladder seem to promise.
--
-- Whoever sets these is told at once, and the doctor says the same later.

-- Returns a sentence if the queue has its own max_attempts or ladder, whose end a task with AMBIGUOUS failures never reaches;
-- else no row.
create or replace function rdq._cut_schedule(q rdq.queue) returns setof text
language sql stable
as $$
  select
    format('its schedule has %s attempts in %s, but a 502, a 504, a timeout or any unclassified error ends a task after %s attempts in %s, '
      'because of ambiguous_attempts', q.max_attempts, rdq._in_words(s.whole), q.ambiguous_attempts, rdq._in_words(s.reached))
  from jsonb_to_record(rdq._default_settings()) usual (max_attempts integer, ambiguous_attempts integer)
  cross join lateral (
    select sum(d.delay) as whole, sum(d.delay) filter (where n.failure < q.ambiguous_attempts) as reached
    from generate_series(1, q.max_attempts - 1) n (failure)
    cross join rdq._delay(n.failure, q.backoff_base, q.backoff_factor, q.backoff_cap, q.ladder) d (delay)
  ) s
  where q.ambiguous_attempts < q.max_attempts
    and (q.max_attempts <> usual.max_attempts or cardinality(q.ladder) >= q.ambiguous_attempts)
    -- Whoever lowers the limit wants it.
    and q.ambiguous_attempts >= usual.ambiguous_attempts
    and (q.give_up_after <= s.reached) is not true
    -- A rule for every error leaves none unclassified. The answers of callbacks are classified without the rules.
    and (rdq._classify(null, null, q.error_rules) = 'AMBIGUOUS' or exists (select from rdq.endpoint e where e.queue = q.queue))
$$;

-- Raises a notice if the settings that were just given concern the schedule, and it ends early.
create or replace function rdq._warn_of_schedule(queue text, given jsonb) returns void
language plpgsql stable
as $$
declare
  settings constant rdq.queue := rdq._queue(queue);
  finding text;
begin
  for finding in select rdq._cut_schedule(settings) where given ?| '{max_attempts,ambiguous_attempts,ladder}' loop
    raise notice 'queue "%": %. If a repeat does no harm, set ambiguous_attempts to % too', queue, finding, settings.max_attempts
      using errcode = 'RD002';
  end loop;
end
$$;
