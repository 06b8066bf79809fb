-- Recovering tasks: which tasks recovery, the automatic redrive, may still run, and until when. A cancel takes these
-- tasks even if they are dead, and views and previews show them. recover.sql defines the terms.

-- Returns those of the tasks that recovery may yet send, and until when. head is the dead letter on which that depends:
-- the task's own or, if the task is parked, the first letter of its strict lane, which must be eligible too.
create or replace function rdq._may_recover(queue text, task_ids uuid[])
returns table (task_id uuid, until timestamptz, head rdq.dead)
language sql stable
-- The planner inlines this function into the calling query. Reads the index dead_blocking.
as $$
  select c.task_id, least(c.since + s.within, c.give_up_at), coalesce(h.letter, c.letter)
  from rdq._recover_setting(queue) s
  cross join rdq._eligibility(queue, task_ids) c
  left join lateral (
    select d from rdq.dead d where (c.letter).reason = 'BEHIND' and d.lane_id = c.lane_id and d.blocks order by d.seq limit 1
  ) h (letter) on true
  where c.verdict in ('now', 'later')
    and ((h.letter).task_id is null or (select o.verdict in ('now', 'later') from rdq._eligibility(queue, array[(h.letter).task_id]) o))
$$;

-- Returns one row: the time of a queue's oldest row in rdq.outcome, where failures and deaths wait for a tick to read
-- them. Null means that ticks have read all.
create or replace function rdq._unread_since(queue text) returns setof timestamptz
language sql stable
-- The planner inlines this function into the calling query. Reads the index outcome_pkey.
as $$
  select min(o.at) from rdq.outcome o where o.queue = _unread_since.queue collate "C"
$$;

-- Returns until when recovery will keep trying a task. Null if it will not, or if the caller may not see the queue.
create or replace function rdq._recover_until(queue text, task_id uuid) returns timestamptz
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  name constant text collate "C" := queue;
begin
  return (
    select c.until
    from rdq._may_recover(name, array[task_id]) c
    -- Each "limit 1" forces a lookup by key; as a plain join, the planner might read a whole index.
    left join lateral (
      select m.* from rdq.recovery_task m where m.task_id = coalesce((c.head).task_id, c.task_id) limit 1
    ) m on true
    left join lateral (select i.* from rdq.incident_record i where i.incident_id = m.incident_id limit 1) i on true
    left join rdq.recovery_cause s on s.queue = name and s.fingerprint = coalesce((c.head).fingerprint, i.fingerprint)
    where rdq._permitted(name, rdq._queue_patterns('viewer')) and s.stopped_at is null and (
      m.due_at is not null and m.tries_left > 0
      or (c.head).reason not in ('PERMANENT', 'BEHIND') and (c.head).dead_at >= (select * from rdq._unread_since(name))
      or (c.head).reason = 'BEHIND' and exists (select from rdq._letters_out(null) o where o.lane_id = (c.head).lane_id)
    )
  );
end
$$;

create or replace view rdq.recovering_tasks with (security_barrier) as
select k.task_id, k.queue, t.handler, t.lane, k.status, u.recover_until
from rdq.queue_setting s
cross join lateral (
  select d.task_id, d.queue, 'DEAD' as status from rdq.dead d where d.dead_at >= now() - (s.value ->> 'within')::interval
  union all select d.task_id, d.queue, 'PENDING' from rdq.due d where d.has_history
  union all select l.task_id, l.queue, 'IN_FLIGHT' from rdq.lease l
) k
join rdq.task t on t.id = k.task_id
cross join lateral rdq._recover_until(s.queue, k.task_id) u (recover_until)
where s.setting = 'recover' and s.value <> 'null' and k.queue = s.queue and u.recover_until is not null;

comment on view rdq.recovering_tasks is
'The tasks that rdq keeps trying because of the setting `recover`. It shows the queues that you may see. `recover_until` is the end of
`within`, or the deadline if that is sooner. `rdq.cancel` ends it. Each row is looked up by itself; `rdq.recoveries` counts many faster.';

-- Returns up to two warnings for the preview of a redrive: how many of its letters recovery would send anyway, and how
-- many recovery has left dead because they are superseded.
create or replace function rdq._recovery_warnings(run rdq.run, criteria jsonb, task_ids uuid[]) returns setof text
language sql stable
-- The planner inlines this function into the calling query. The counts are estimated from a sample of about 200
-- letters.
as $$
  select format(w.words, case when run.matched >= 200 then 'about ' end, least(w.letters * (run.matched / 200 + 1), run.matched), s.until)
  from (
    select count(u.until), count(*) filter (where d.blocks is not true and rdq._is_superseded(d.task_id)), rdq._utc_minute(max(u.until))
    from rdq._letters_of(run, criteria, task_ids) d, rdq._recover_until(d.queue, d.task_id) u (until)
    where exists (select from rdq.recovery_queue q where q.queue = coalesce(criteria ->> 'queue', q.queue))
      and uuid_hash_extended(d.task_id, 0) % (run.matched / 200 + 1) = 0
  ) s (tried, stale, until)
  cross join lateral (
    values (s.tried, 'without a redrive, rdq keeps trying %1$s%2$s of them, until %1$s%3$s, unless paused'),
      (s.stale, 'recovery has left %s%s of them dead, because a newer task had the same dedupe key, or it was withdrawn; a redrive sends the old payload')
  ) w (letters, words)
  where w.letters > 0
$$;

create or replace function rdq.left_out(queue text, task_ids uuid[] default null) returns table (reason text, words text, letters bigint)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  name constant text collate "C" := queue;
  examined rdq.dead[];
begin
  perform rdq._require('worker', name), rdq._queue(name);
  if not exists (select from rdq.source s, rdq._recover_setting(s.queue) where s.queue = name) then
    return;
  end if;
  examined := case when task_ids is null
    then array(select d from rdq._newest_dead(jsonb_build_object('queue', name), null, 100) d)
    else array(select d from rdq.dead d where d.task_id = any (task_ids) and (d.queue = name) is true)
  end;
  return query
  with counted as materialized (select r.* from rdq._reasons_left_out(name, examined) r)
  select c.reason, c.words, c.letters from counted c
  union all
  select null, null, cardinality(examined) - coalesce(sum(c.letters), 0)::bigint from counted c
  order by 3 desc, 1;
end
$$;

comment on function rdq.left_out(text, uuid[]) is
'Counts the dead letters of a source by why recovery leaves them out: those given, or else the newest 100. `reason` is a code, and `words`
completes "recovery leaves out letters". The row without a reason counts the others. There is no row unless the queue is a source and
has `recover`.

Errors: RD001, RD007.';

-- For a queue that a broker fills and that has the setting "recover": returns a sentence on why recovery does not take
-- some of the newest 100 dead letters that match filter. Returns null if it takes all, or for any other queue.
create or replace function rdq._left_out_in_words(queue text, filter jsonb) returns text
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  if not exists (select from rdq.source s, rdq._recover_setting(s.queue) where s.queue = _left_out_in_words.queue collate "C") then
    return null;
  end if;
  return (
    select 'recovery leaves out letters ' || string_agg(r.words, ', and those ' order by r.words collate "C")
    from rdq._reasons_left_out(queue, array(select d from rdq._newest_dead(filter || jsonb_build_object('queue', queue), null, 100) d)) r
  );
end
$$;

-- Counts those of a source's dead letters that recovery leaves out, by reason.
create or replace function rdq._reasons_left_out(queue text, examined rdq.dead[]) returns table (reason text, words text, letters bigint)
language plpgsql stable
-- Runs with the planner settings of its callers.
as $$
begin
  return query
  select w.code, w.words, count(*)
  from rdq.source s
  join rdq.recovery_queue q on q.queue = s.queue
  cross join lateral rdq._recover_setting(s.queue) r
  cross join unnest(examined) d
  cross join lateral rdq._last_failure(d.task_id, d.life) a
  join rdq._left_out_phrases() w on w.code = coalesce(
    rdq._left_out(s.returns, (select t.headers ->> 'rdq_recovery' from rdq.task t where t.id = d.task_id), d, a),
    case when d.dead_at < greatest(date_trunc('second', q.since), statement_timestamp() - r.within) then 'old' end,
    case when rdq._ban(d.task_id, d.life) is not null then 'ambiguous' end,
    (select 'expired' from rdq.attempt f where f.task_id = d.task_id and f.attempt_no = 1 and (f.life_deadline <= statement_timestamp()) is true)
  )
  where s.queue = _reasons_left_out.queue collate "C"
  group by w.code, w.words;
end
$$;

-- Maps each reason why recovery may not take a broker's letter to words that complete "recovery leaves out letters
-- ...".
create or replace function rdq._left_out_phrases() returns table (code text, words text)
language sql immutable
as $$
  values
    ('old', 'that failed before it was on, or too long ago'),
    ('permanent', 'whose error is PERMANENT'),
    ('ambiguous', 'that may have had an effect, and must run only once'),
    ('ended', 'that expired or were terminated'),
    ('expired', 'that are past their expiry'),
    ('unaccounted', 'whose last trip rdq could not follow'),
    ('no_destination', 'that have no destination in return_to'),
    ('fans_out', 'that other consumer groups may get again'),
    ('may_differ', 'that may lack fields of a record that rdq could not read'),
    ('unsendable', 'that the intake refuses to send as they are'),
    ('untraceable', 'that rdq might not recognise if they failed again'),
    ('may_loop', 'that may be in a loop: twenty times in a row, a new letter followed one that was sent back'),
    ('copy', 'that may be copies of a message that rdq sent')
$$;
