-- Warnings: what a preview says could go wrong with a redrive. Beyond 10,000 tasks, the counts that need a lookup in
-- rdq.task are estimated from a sample. In the sentences, {a|b} is the singular and the plural, for _inflected().

-- Returns warnings about what could go wrong if a redrive started now, one sentence each. counts are those of
-- _preview(), and retrying are the selected tasks that are not dead. selection is the run's _criteria().
-- may_have_expired is false if it has read every letter, and none has a deadline.
create or replace function rdq._task_warnings(
  run rdq.run, selection jsonb, task_ids uuid[], counts jsonb, retrying uuid[],
  out warnings text[], out may_have_expired boolean
)
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  newest constant jsonb := (
    select jsonb_object_agg(q.queue, rdq._latest_code_version(q.queue))
    from rdq.queue q
    where q.queue = coalesce(run.to_queue, run.filter ->> 'queue', q.queue)
  );
  all_queues constant text[] := array(select q.queue from rdq.queue q);
  waiting_queues constant text[] := array(select q.queue from rdq.queue q where rdq._waits_for_dead(q));
  holding_queues constant text[] := array(
    select q.queue from rdq.recovery_queue q where (rdq._on_dead(q.queue)).target is not null
  );
  uncaused constant jsonb := selection - '{cause,except_reason}'::text[];
  -- Deadlines and dedupe keys are in rdq.task, where a lookup reads four pages. So only one task in every "stride" is
  -- looked up, chosen by the hash of its id, and the counts are multiplied by stride. The expired letters count
  -- towards the limit, since finding them has read rdq.task already.
  stride constant integer := greatest(
    ceil((run.matched + coalesce((run.left_out -> 'expired')::bigint, 0)) / 10000.0), 1
  );
  about constant text := case when stride > 1 then 'about ' end;
  -- A shorter deadline gets a warning: even a healthy worker may take this long to poll again, or to have a free slot.
  short constant interval := '10 seconds';
  -- Doubt is read from a letter's attempts, which costs more. So where there is a sample, a hundredth of it must do.
  doubt_stride constant integer := case when stride > 1 then 100 * stride else 1 end;
  -- That may miss a few letters in doubt. If it has none, so many of the likeliest are looked at.
  most_suspects constant integer := 100;
begin
  with sample as materialized (
    select d.task_id, d.queue, d.life, d.blocks, rdq._letter(d) as letter, a.*
    from rdq._letters_of(run, selection, task_ids) d
    cross join lateral (
      select
        bool_or(a.life_deadline is not null) as has_deadline,
        bool_or(a.life = d.life and a.late_outcome = 'SUCCEEDED') as succeeded_late,
        -- Spares most letters _may_have_happened(), which would read their attempts again.
        d.life > 0 or d.reason = 'AMBIGUOUS'
          or bool_or(rdq._leaves_doubt(a.outcome, a.error_class, a.error_type, a.detail)) as is_suspect
      from rdq.attempt a
      where a.task_id = d.task_id
    ) a
    where uuid_hash_extended(d.task_id, 0) % stride = 0
  ),
  sentence as materialized (
    select
      case when w.count > 0
        then concat(w.about, w.count, ' ', format(rdq._inflected(w.words, w.count::bigint), c.versions))
      end as warning,
      s.has_deadline
    from (
      select
        sum(d.size) filter (where d.error_class = 'PERMANENT') as permanent,
        sum(d.size) filter (where d.is_newest) as same_version,
        string_agg(distinct d.code_version, ', ') filter (where d.is_newest) as versions
      from (
        select d.error_class, d.code_version, d.code_version = newest ->> coalesce(run.to_queue, d.queue), d.size
        from jsonb_to_recordset(counts) d (queue text, reason text, error_class text, code_version text collate "C", size bigint)
        -- These classes may mean a bug. A broker's letter (DEAD_LETTERED) is AMBIGUOUS whatever its error was.
        where d.error_class = 'PERMANENT' or (d.error_class = 'AMBIGUOUS' and d.reason <> 'DEAD_LETTERED')
      ) d (error_class, code_version, is_newest, size)
    ) c
    cross join (
      select
        least(doubt_stride * count(*) filter (
          where case when d.is_suspect and uuid_hash_extended(d.task_id, 0) % doubt_stride = 0
            then rdq._may_have_happened(d.letter)
          end
        ), run.matched) as in_doubt,
        least(stride * count(*) filter (
          where d.queue = any (holding_queues) and (select true from rdq._dead_event(d.task_id, d.queue, 'SENT'))
        ), run.matched) as announced,
        least(stride * count(*) filter (where t.give_up_at < clock_timestamp() and t.span > interval '0'), run.matched) as too_late,
        least(stride * count(*) filter (where t.span <= interval '0'), run.matched) as no_span,
        least(stride * count(*) filter (where t.run_at > clock_timestamp()), run.matched) as scheduled,
        least(stride * count(*) filter (where t.span > interval '0' and t.span < short), run.matched) as short_span,
        least(stride * count(*) filter (
          where t.dedupe_key is not null and (d.blocks and d.queue = coalesce(run.to_queue, d.queue)) is not true
            and rdq._stand_in_for(
              d.task_id, coalesce(run.to_queue, d.queue), rdq._key_hash(t.dedupe_key), run.to_handler
            ) is not null
        ), run.matched) as key_held,
        least(stride * count(*) filter (where t.withdrawn_at > rdq._overrules_until(run)), run.matched) as withdrawn,
        least(stride * count(*) filter (where t.withdrawn_at <= rdq._overrules_until(run)), run.matched) as overruled,
        bool_or(d.has_deadline or t.give_up_at is not null) as has_deadline
      from sample d
      cross join lateral (
        select t.give_up_at, t.run_at, t.dedupe_key, rdq._span(t.give_up_at, t.run_at, t.created_at) as span, case
          when t.dedupe_key is not null and exists (select from rdq.withdrawal) then rdq._withdrawn_at(t.id, d.life)
        end as withdrawn_at
        from rdq.task t
        where t.id = d.task_id
        limit 1
      ) t
    ) s
    cross join (
      select count(*) as cancelled, count(*) filter (where d.blocks) as blocking
      from rdq._letters_of(run, uncaused, task_ids) d
      where d.reason = 'CANCELLED' and not run.filter ? 'dead_reason'
        -- Always true. The condition on queue lets the index dead_by_cause, which begins with that column, find the
        -- cancelled letters of a fingerprint.
        and (d.archived_at is not null or d.queue = any (all_queues))
    ) o
    -- Tasks whose worker has reported a success after it had lost its claim, since their last redrive.
    cross join (
      select least(stride * count(*), run.matched) as succeeded_late
      from (
        select from sample d where d.succeeded_late
        union all
        select
        from unnest(retrying) g (id)
        cross join lateral (
          select from rdq.attempt a
          where a.task_id = g.id and a.life = (select d.life from rdq.due d where d.task_id = g.id)
            and a.late_outcome = 'SUCCEEDED'
          limit 1
        ) a
        where uuid_hash_extended(g.id, 0) % stride = 0
      ) t
    ) l
    cross join (
      select count(*) filter (where not d.blocks) as passed, count(*) filter (where d.blocks and d.reason <> 'BEHIND' and (
        select x.reason = 'BEHIND' from rdq.dead x where x.lane_id = d.lane_id and x.blocks and x.seq > d.seq order by x.seq limit 1
      )) as followed
      from rdq._letters_of(run, selection, task_ids) d
      where waiting_queues <> '{}' and d.queue = any (waiting_queues)
        and (not d.blocks or d.queue = any (array(select q.queue from rdq.queue q where q.lane_on_dead = 'park')))
    ) p
    cross join lateral (
      values
        (case when selection ? 'except_reason' then o.cancelled end, null,
          '{was|were} cancelled on purpose and {is|are} left out: to redrive {it|them}, select {it|them} by the dead reason CANCELLED or by id'),
        (case when selection ? 'task_ids' or run.is_listed then o.cancelled end, null,
          'of the tasks that you picked {was|were} cancelled on purpose, and will run'),
        (case when selection ? 'except_reason' then o.blocking end, null,
          'of the cancelled tasks {holds|hold} up a strict lane: later tasks of that lane wait until {it is|they are} skipped, purged or redriven'),
        (p.passed - coalesce((run.left_out -> 'out_of_order')::bigint, 0), null, '{was|were} skipped, or passed by {its|their} strict lane: {it|they} would run after later tasks'),
        ((run.left_out -> 'out_of_order')::bigint, null,
          '{is|are} left out, because {its|their} strict lane has gone on: to send {it|them} anyway, allow a redrive out of order'),
        (case when run.to_queue is null and rdq._takes_parked(run) then p.followed end, null,
          '{has|have} parked letters behind {it|them}, which will follow even if they have had their on_dead event'),
        (c.permanent, null,
          'failed as PERMANENT: {it|they} will die again unless the code, the service that it calls or the payload has changed'),
        (coalesce(nullif(s.in_doubt, 0), (
          select count(*) filter (where rdq._may_have_happened(d.letter))
          from (
            select rdq._letter(d) as letter from rdq._letters_of(run, selection, task_ids) d
            where stride > 1 and counts @? '$[*] ? (@.error_class == "AMBIGUOUS" || @.reason == "AMBIGUOUS"
              || @.reason == "VANISHED")' and (d.error_class = 'AMBIGUOUS' or rdq._is_reason_of_doubt(d.reason))
            limit most_suspects
          ) d
        )), about, '{is|are} in doubt: {its|their} work may have been done already, and a redrive may do it again'),
        (s.announced, about,
          '{has had its|have had their} on_dead event: check what its handler has done, such as a refund'),
        (c.same_version, null, 'died under code version %s, which is still the newest that was seen'),
        (s.key_held, about, '{has|have} a dedupe key that a live task has now: {it|they} will be skipped'),
        (s.withdrawn, about, '{was|were} withdrawn and will be skipped: to redrive {it|them}, select {it|them} by id'),
        (s.overruled, about, '{was|were} withdrawn by {its|their} producer, and may run after a replacement'),
        (s.scheduled, about,
          '{is|are} scheduled for later, and {keeps its|keep their} start: '
          'to run one now, redrive it alone with a run_at, after a cancel if it waits already'),
        (s.too_late, about,
          'had a deadline that has passed: {it|each} gets as much time again; check that a late result is still useful'),
        (s.short_span, about,
          '{gets|get} a deadline of less than 10 seconds again, and may die before a worker starts {it|them}: to give more time, '
          'redrive {it|each} with rdq.redrive and a give_up_at'),
        (s.no_span, about,
          '{was|were} submitted after {its|their} own deadline: {it|they} will be skipped; redrive {it|each} with rdq.redrive and a give_up_at'),
        (l.succeeded_late, about,
          '{has|have} in fact succeeded late, after a cancel or an expired lease: '
          'a redrive does {its|their} work again')
    ) w (count, about, words)
  )
  select
    array(select w.warning from sentence w where w.warning is not null),
    stride > 1 or exists (select from sentence w where w.has_deadline)
  into warnings, may_have_expired;
end
$$;

-- Warns of retrying tasks whose next attempt is their last, since ending a backoff resets no budget; and of those that
-- get none, as after their policy was shortened.
create or replace function rdq._retry_warnings(task_ids uuid[]) returns text[]
language plpgsql stable
as $$
declare
  -- Beyond 10,000 tasks, only one in every "stride" is looked up, as in _task_warnings().
  stride constant integer := greatest(ceil(cardinality(task_ids) / 10000.0), 1);
begin
  return array(
    select concat(case when stride > 1 then 'about ' end, c.tasks, rdq._inflected(' {task has|tasks have} ' || case
      when c.is_exhausted then 'no attempt left, and {dies|die} without running'
      else 'only one attempt left, and {dies|die} if that fails too'
    end, c.tasks))
    from (
      -- Only the tasks that are at the end of their budgets are looked up again.
      select rdq._is_exhausted(s.task_id) as is_exhausted, least(stride * count(*), cardinality(task_ids)) as tasks
      from (select s.task_id from unnest(task_ids) s (task_id) where uuid_hash_extended(s.task_id, 0) % stride = 0) s
      cross join lateral rdq._budget(s.task_id) b
      where b.spent + 1 >= b.attempt_limit
      group by 1
    ) c
    order by c.is_exhausted desc
  );
end
$$;

-- Tells whether a claim would bury a waiting task instead of starting it, whatever its deadline.
create or replace function rdq._is_exhausted(task_id uuid) returns boolean
language plpgsql stable
-- Runs with the planner settings of its callers.
as $$
begin
  return exists (
    select from rdq.due d where d.task_id = _is_exhausted.task_id and rdq._unfit_reason(d, '-infinity') is not null
  );
end
$$;

-- Returns the warnings about a redrive's edit: doubted checkpoints, and three likely mistakes in a patch. It replaces a
-- whole array; it has a name such as "a.b" that was meant as a path; or it overwrites a field that has different values
-- in a sample of the tasks. Slow start cannot catch these, because the receiver may accept a wrong payload.
create or replace function rdq._edit_warnings(run rdq.run, task_ids uuid[]) returns text[]
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  criteria constant jsonb := rdq._criteria(run);
  sample constant uuid[] := array(
    select d.task_id from rdq._letters_of(run, criteria, task_ids) d where run.patch is not null order by uuid_hash_extended(d.task_id, 0) limit 1000
  );
  of_checkpoints constant text[] := array(
    select rdq._doubted_checkpoints_in_words(count(*))
    from rdq._letters_of(run, criteria, task_ids) d
    where run.clear_checkpoint is null and exists (select from rdq.saved_value)
      and d.life > 0 and rdq._has_doubted_checkpoint(d.task_id)
    having count(*) > 0
  );
begin
  if run.patch is null then
    return of_checkpoints;
  end if;
  return of_checkpoints || array(
    with patched as (
      select f.field, f.value from rdq._field_values(jsonb_build_object('$', run.patch)) f
      where f.type <> 'null' and f.field not like '%[*]'
    ), stored as materialized (
      select distinct f.field, f.value
      from unnest(rdq._documents(sample)) d (document)
      cross join lateral rdq._field_values(d.document) f
      where f.field = any (array(select p.field from patched p))
    ) (
      -- Look for arrays in the patch as well as in the payloads: a stored array may be redacted, or outside the sample.
      select distinct format('the patch replaces %s as a whole: if a payload has an array there, none of its items is kept', a.field)
      from (table patched union all table stored) a
      where a.value = '(array)' and a.field not like '%[*].%'
      order by 1 limit 5
    ) union all (
      select format('the patch sets %s, which is one name and no path: nest objects, as in {"a": {"b": 1}}, and give an array whole', p.field)
      from patched p
      where p.field ~ '[.]"[^"]*[.[][^"]*"$' and p.field not in (select s.field from stored s)
      order by 1 limit 1
    ) union all (
      select format('the patch replaces %s or more different values of %s: if some of them are right, narrow the selection', count(distinct s.value), s.field)
      from stored s join patched p on p.field = s.field
      where s.value <> p.value and s.value not like '(%' and p.value not like '(%'
      group by s.field
      having count(distinct s.value) > 1
    )
  );
end
$$;

-- Returns the warning that this many tasks keep a checkpoint from a redrive with another payload or handler; null for
-- 0.
create or replace function rdq._doubted_checkpoints_in_words(tasks bigint) returns text
language plpgsql stable
as $$
begin
  return nullif(tasks, 0) || rdq._inflected(
    ' {has|have} a checkpoint from a redrive with another payload or handler, so a redrive skips {it|them} unless you '
    'give keep_checkpoint or clear_checkpoint', tasks
  );
end
$$;

-- Says where a redrive would send the letters of brokers, and how many of them it cannot send.
create or replace function rdq._broker_warnings(run rdq.run, task_ids uuid[]) returns text[]
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  sources constant text[] := array(select s.queue from rdq.source s where s.queue = coalesce(run.to_queue, run.filter ->> 'queue', s.queue));
  selection constant jsonb := rdq._criteria(run);
  -- Beyond 10,000 tasks, only one in every "stride" is looked up, as in _task_warnings().
  stride constant integer := greatest(ceil(run.matched / 10000.0), 1);
begin
  if sources = '{}' then
    return '{}';
  end if;
  return array(
    with letter as materialized (
      select d.task_id, s.queue, t.destination, t.guessed, t.is_copy, t.hides_group, t.record
      from (select d.task_id, d.queue from rdq._letters_of(run, selection, task_ids) d where uuid_hash_extended(d.task_id, 0) % stride = 0 offset 0) d
      join rdq.source s on s.queue = coalesce(run.to_queue, d.queue)
      left join lateral (
        select t.headers ->> 'destination' as destination, t.headers ->> 'guessed' as guessed, t.headers ? 'copy_of' as is_copy,
          t.headers ? 'hidden_group' as hides_group, t.headers ->> 'record' as record
        from rdq.task t
        where t.id = d.task_id and s.returns and s.listening ? (t.headers ->> 'destination') is not false
        limit 1
      ) t on true
    ),
    way as (select l.queue, l.destination, least(stride * count(*), run.matched) as size from letter l group by 1, 2)
    select w.words
    from (
      select
        w.queue, w.size, concat(case when stride > 1 then 'about ' end, w.size, ' ', format(rdq._inflected(case
          when not s.returns then 'will not go back to %1$s: source %2$s has no return_to, so {it needs|they need} a runner with {its|their} handler'
          when w.destination is null then 'cannot be sent back, and will die again as Unroutable: the broker had lost the message, or '
            'return_to of source %2$s had no destination for {it|them}, unless you have added or changed one since'
          else 'will be sent back to %3$s (%1$s). Success is presumed after a window of %4$s, so a first result takes at least that long'
            || case when s.listening -> w.destination = 'false' then '. No consumer listens there now, so the window will not begin' else '' end
        end, w.size), s.broker, s.queue, rdq._one_line(w.destination), rdq._in_words(s.return_window)))
      from way w
      join rdq.source s on s.queue = w.queue
      union all
      select l.queue, 0, concat(case when stride > 1 then 'about ' end, stride * count(*), ' ', rdq._inflected(d.words, stride * count(*)))
      from letter l
      cross join lateral (
        values
          (case when l.guessed is not null then format('{does|do} not name {its|their} %s, so what rdq uses is a guess', rdq._one_line(l.guessed)) end),
          (case when l.hides_group then '{is|are} from a consumer whose group rdq cannot find: unless the source has consumer_groups, {it stays|they stay} in flight' end),
          (case when l.record <> 'read' then format(
            '{is|are} only what the consumer wrote, and may lack fields: the record in Kafka was %s', rdq._one_line(l.record)
          ) end),
          (case when l.is_copy then 'may be {a copy of another task|copies of other tasks}, named in the header copy_of: the consumer would get both' end)
      ) d (words)
      where d.words is not null and l.destination is not null
      group by l.queue, d.words
      union all
      -- Include letters whose stored destination is outdated, since they are sent to the one that the source has now.
      select s.queue, 0, unnest(rdq._group_warnings(s.queue, stride => stride, letter_groups => array(
        select (select t.headers ->> 'group' from rdq.task t where t.id = l.task_id)
        from letter l
        where l.queue = s.queue
      )))
      from rdq.source s
      where s.awaited_groups <> '{}' and s.queue in (select w.queue from way w)
      union all
      select s.queue, 0, unnest(s.findings) from rdq.source s where s.returns and s.queue in (select w.queue from way w)
      union all
      select s.queue, 0, format('no intake of source %s is running: nothing is sent back until one starts', s.queue)
      from rdq.sources s
      where s.returns and not s.alive and s.queue in (select w.queue from way w)
    ) w (queue, size, words)
    order by w.queue, w.size desc, w.words
  );
end
$$;
