-- Redrives of a broker's letters: where they will go, and what they wait for once they are there.

create or replace function rdq.redrive_outlook(redrive_id uuid)
returns table (still_dead bigint, presumed text, sent_to text[], window_ends_at timestamptz, intake_missing boolean, unheard text[])
language plpgsql stable security definer
-- With the default of 1,000, its join with rdq.redrive_status and rdq.redrive_progress would be compiled by JIT at each call.
rows 1
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  run constant rdq.redrive_run := rdq._redrive_run(redrive_id, 'viewer');
  patterns constant text[] := rdq._queue_patterns('viewer');
  targets constant text[] := array(
    select coalesce(run.to_queue, run.filter ->> 'queue')
    union
    select a.queue from rdq.audit a where a.redrive_id = run.redrive_id and run.to_queue is null and a.action = 'redrive_where'
  );
begin
  -- Reads dead_by_redrive.
  select count(*) into still_dead
  from (select from rdq.dead d where d.redrive_id = run.redrive_id and d.reason <> 'CANCELLED' limit 1000) d;
  select case count(*) when 0 then null when cardinality(array_remove(targets, null)) then 'ALL' else 'SOME' end, bool_or(not s.alive)
  into presumed, intake_missing
  from rdq.sources s
  where s.queue = any (targets) and s.returns;
  if presumed is not null then
    -- Reads redriven_undecided.
    select
      array_agg(distinct p.destination), max(p.sent_at + s.return_window),
      array_agg(distinct p.destination) filter (where s.listening -> p.destination = 'false')
    into sent_to, window_ends_at, unheard
    from (select o.task_id from rdq.redriven o where o.redrive_id = run.redrive_id and o.outcome is null limit 1000) o
    cross join lateral (select p.* from rdq.trip p where p.task_id = o.task_id order by p.attempt_no desc limit 1) p
    join rdq.source s on s.queue = p.queue
    where p.sent_at is not null and (select true from rdq.lease l where l.task_id = p.task_id) and rdq._permitted(p.queue, patterns);
  end if;
  return next;
end
$$;

comment on function rdq.redrive_outlook(uuid) is
'Says what is left of a bulk redrive. It returns one row, which goes with that of `rdq.redrive_status`. All columns but the
first are null unless the redrive sends letters back to a broker.

- `still_dead`: how many of the tasks that died again are dead letters of this redrive now, counted up to 1,000
- `presumed`: `ALL` or `SOME` of its successes are presumed, because the message did not come back
- `sent_to`, `window_ends_at`: where messages wait for their window, and the earliest time at which all of them can have
  succeeded. It looks at 1,000 undecided tasks.
- `intake_missing`: one of its sources has no intake, so nothing is sent or settled there
- `unheard`: those of `sent_to` whose consumer shows no life, so that their window has not begun

Errors: RD003.';

create or replace function rdq._source_warnings(run rdq.redrive_run) returns text[]
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  sources constant text[] := array(select s.queue from rdq.source s where s.queue = coalesce(run.to_queue, run.filter ->> 'queue', s.queue));
  selection constant jsonb := rdq._without_idle_bounds(rdq._redrivable(run.filter));
  -- Samples as _redrive_warnings() does.
  stride constant integer := greatest(ceil(run.matched / 10000.0), 1);
begin
  if sources = '{}' then
    return '{}';
  end if;
  return array(
    with letter as materialized (
      select s.queue, t.destination, t.guessed, t.is_copy
      from (
        select d.task_id, d.queue from rdq._dead_matching(selection, run.queues) d where stride = 1
        union all
        select d.task_id, d.queue
        from rdq.dead d tablesample bernoulli (100.0 / stride) repeatable (0)
        where stride > 1 and rdq._matches(d, selection, run.queues)
      ) d
      join rdq.source s on s.queue = coalesce(run.to_queue, d.queue)
      left join lateral (
        select t.headers ->> 'destination' as destination, t.headers ->> 'guessed' as guessed, t.headers ? 'copy_of' as is_copy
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
            'return_to of source %2$s had no destination for {it|them}, unless you have added one since'
          else 'will be sent back to %3$s (%1$s). Success is presumed after a window of %4$s, so a canary takes at least that long'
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
          (case when l.is_copy then 'may be {a copy of another task|copies of other tasks}, named in the header copy_of: the consumer would get both' end)
      ) d (words)
      where d.words is not null and l.destination is not null
      group by l.queue, d.words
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

comment on function rdq._source_warnings(rdq.redrive_run) is
'Says where a bulk redrive would send the letters of brokers, and how many of them it cannot send.';
