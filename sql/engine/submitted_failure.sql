-- Submitted failure: a producer has tried the work itself, and submits the task together with the error.
--
-- The error becomes attempt 1. The task then waits for its first backoff, or is a dead letter at once. That attempt ran
-- outside rdq, so it does not count towards max_attempts, unless the task or its handler is allowed only one.
--
--   ticket        a task's queue entry: a row in rdq.due while it waits, in rdq.dead once it is a dead letter
--   life          how often the task has been redriven, so 0 here
--   fingerprint   a hash of the handler and the error, by which dead letters are grouped
--   recovery      the automatic redrive after an outage
--
-- _admit() has just inserted these tasks, so no other transaction sees them, and they need no lock. If the producer
-- dies before its commit, task and attempt are rolled back together.
--
-- _conclude() does this job for the failures of workers. It reads each task and its history, which would make
-- serializable submits abort each other. So all that is known of a task comes here in the arguments.

-- Records attempt 1 of new tasks of one queue, and writes their tickets. All arrays but errors and taken_keys have an
-- element for each task, whose error is errors[number]. taken_keys are the ids of the tasks that have just taken a
-- dedupe key.
create or replace function rdq._fail_submitted(
  tickets rdq._ticket[],
  handlers text[],
  numbers integer[],
  errors jsonb[],
  taken_keys uuid[],
  own_max_attempts integer[] default null
) returns void
language plpgsql
-- Runs with the settings of _admit().
as $$
declare
  moment constant timestamptz := clock_timestamp();
  settings constant rdq.queue := rdq._queue(tickets[1].queue);
  has_policies constant boolean := rdq._has_policies(array[settings.queue]);
  failures rdq._failure[];
  retries rdq._ticket[];
  retry_error_types text[];
  dead_reasons text[];
  deaths rdq.dead[];
begin
  -- 1. Classify the errors, and store their stack traces.
  failures := rdq._store_failures(
    errors, numbers, queues => array_fill(settings.queue, array[cardinality(numbers)]), are_submitted => true
  );

  -- 2. Record the attempts, and decide for each task when it is retried, or why it is dead.
  with failed as materialized (
    select
      item.*, rdq._jittered(rdq._backoff(1, own.policy), (own.policy).jitter) as backoff,
      rdq._runs_once(own.policy, item.handler, item.max_attempts) as runs_once,
      rdq._has_one_attempt(own.policy, item.handler, item.max_attempts) as has_one_attempt,
      -- The earliest retry that the error asks for, as with Retry-After.
      case when rdq._may_wait(errors[item.number]) then
        rdq._asked_until(own.policy, errors[item.number], item.give_up_at, moment)
      end as not_before,
      -- A producer whose own retries are over says PERMANENT, and puts the real error into gave_up. If recovery may
      -- repeat that work, step 1 has taken the class from there; only then do the two classes differ.
      case when errors[item.number] ->> 'class' <> item.error_class then errors[item.number] -> 'gave_up' end as gave_up
    from unnest(numbers, handlers, own_max_attempts, tickets, failures) item (number, handler, max_attempts)
    cross join lateral (
      select rdq._policy(settings, item.handler, item.max_attempts, has_policies) as policy offset 0
    ) own
  ),
  recorded as (
    insert into rdq.attempt (
      task_id, attempt_no, life, queue, outcome,
      error_class, error_type, message, stack, detail,
      finished_at, asked_until, is_refusal, life_deadline
    )
    select
      failed.task_id, 1 as attempt_no, 0 as life, failed.queue, 'FAILED' as outcome,
      failed.error_class, failed.error_type, failed.message, failed.stack, failed.detail,
      least(failed.failed_at, moment) as finished_at,
      failed.not_before as asked_until,
      -- Whether a service has declined the work, as with a 403; null if the error does not tell.
      case
        when failed.error_class = 'PERMANENT' then rdq._refusal_in(errors, failed.number)
        when rdq._is_classified(coalesce(failed.gave_up, errors[failed.number])) then false
      end as is_refusal,
      rdq._zoned_time('error.gave_up.expires', case
        when errors[failed.number] ->> 'class' = 'PERMANENT' then errors[failed.number] #>> '{gave_up,expires}'
      end) as life_deadline
    from failed
  )
  select
    array_agg(rdq._new_ticket(
      task_id => item.task_id, queue => item.queue, due_at => item.next_at, life => 0,
      give_up_at => item.give_up_at, lane_id => item.lane_id, seq => item.seq
    )) filter (where verdict.dead_reason is null),
    array_agg(item.error_type) filter (where verdict.dead_reason is null),
    array_agg(verdict.dead_reason)
  into retries, retry_error_types, dead_reasons
  from (
    select failed.*, greatest(failed.due_at, moment + failed.backoff, failed.not_before) as next_at from failed
  ) item
  cross join lateral (
    select case
      when item.error_type = rdq._cancelled_call_type() then 'CANCELLED'
      when item.gave_up is not null then 'EXHAUSTED'
      else coalesce(
        rdq._once_verdict(item.runs_once, 'FAILED', item.error_class, item.error_type, item.detail),
        rdq._verdict(
          outcome => 'FAILED', error_class => item.error_class, next_at => item.next_at, give_up_at => item.give_up_at,
          spent => 1, max_attempts => case when item.has_one_attempt then 1 end,
          ambiguous => 0, ambiguous_attempts => null,
          vanished => 0, vanish_limit => null
        )
      )
    end as dead_reason
  ) verdict;

  -- 3. Schedule the retries, with a NOTIFY only if one is due now. Note the failures for the detection of incidents.
  if retries is not null then
    perform rdq._schedule(retries, ahead => '0'), rdq._note_outcomes('FAILED', retries, retry_error_types);
  end if;
  if cardinality(retries) = cardinality(tickets) then
    return;
  end if;

  -- 4. Build the dead letters of the other tasks. Given no fingerprint, _bury() would read each task and attempt back.
  with dying as (
    select item.*
    from unnest(dead_reasons, numbers, handlers, tickets, failures) with ordinality item (dead_reason, number, handler)
    where item.dead_reason is not null
  ),
  -- Stack traces that differ only in their message are stored as one template, whose key is in the column stack. To
  -- save time, the frames of a template that several errors share are parsed once.
  shared_template as (
    select dying.stack collate "C" as stack_key, min(dying.number) as number
    from dying
    where rdq._is_template_key(dying.stack)
    group by stack_key
    having min(dying.number) < max(dying.number)
  ),
  parsed as materialized (
    select jsonb_object_agg(shared.stack_key, rdq._shared_frames(rdq._template(error.stack, error.message))) as frames
    from shared_template shared
    cross join lateral rdq._read_failure(errors[rdq._stack_number(errors, shared.number)], settings.queue) error
  ),
  -- Tasks that have failed alike share one call of _fingerprint().
  kind as (
    select distinct dying.number, dying.handler, dying.dead_reason, dying.stack collate "C" as stack_key from dying
  ),
  cause as materialized (
    select kind.*, rdq._fingerprint(
      handler => kind.handler,
      error_type => coalesce(error.error_type, kind.dead_reason),
      message => error.message,
      stack => rdq._kept_stack(rdq._stack_in(errors, kind.number)),
      cause => nullif(error.detail ->> 'rdq_cause', ''),
      shared_frames => (select parsed.frames from parsed) ->> kind.stack_key
    ) as fingerprint
    from kind
    cross join lateral rdq._read_failure(errors[kind.number], settings.queue) error
  )
  select array_agg(jsonb_populate_record(
    rdq._new_death(dying.task_id, dying.queue, life => 0, reason => dying.dead_reason),
    jsonb_build_object(
      'handler', dying.handler, 'lane_id', dying.lane_id, 'seq', dying.seq, 'error_class', dying.error_class,
      'error_type', dying.error_type, 'message', dying.message, 'fingerprint', cause.fingerprint,
      -- A cancelled call never holds up the later tasks of a FIFO lane. Null leaves that to the queue's settings.
      'blocks', case when dying.dead_reason = 'CANCELLED' then false end
    )
  ) order by dying.ordinality)
  into deaths
  from dying
  join cause on (cause.number, cause.handler, cause.dead_reason) = (dying.number, dying.handler, dying.dead_reason);

  -- 5. Release their dedupe keys, and insert them into rdq.dead. One call of _bury() takes one value of blocks, and
  -- cancelled calls of one policy.
  perform rdq._end_keys(array_agg(death.task_id))
  from unnest(deaths) death
  where death.task_id in (select unnest(taken_keys))
  having count(*) > 0;
  perform rdq._bury(array_agg(death), cancelled.max_attempts)
  from unnest(deaths) death
  left join (
    select item.task_id, item.handler, item.max_attempts
    from unnest(dead_reasons, handlers, own_max_attempts, tickets) item (dead_reason, handler, max_attempts)
    where item.dead_reason = 'CANCELLED'
  ) cancelled on cancelled.task_id = death.task_id
  group by death.blocks, cancelled.handler, cancelled.max_attempts;
end
$$;
