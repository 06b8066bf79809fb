-- Doctor, the runners: finds those that have fallen silent, and those that run different code.

-- Finds runners that fell silent within the last hour without having stopped, since a stop deletes the entry. A runner
-- that has started later with the same queues takes the place of one of them.
create or replace function rdq._doctor_lost_runners()
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  -- Workers over HTTP have no concurrency, and never say that they stop. Nor does a call of rdq.work that is cancelled.
  with runner as materialized (
    select r.runner, r.queues, r.started_at, r.seen_at, r.alive
    from rdq.runners r
    where r.concurrency > 0 and not starts_with(r.runner, 'rdq.work-')
      and r.seen_at > statement_timestamp() - interval '1 hour'
  ),
  -- Going back in time, `missing` counts the losses less the starts. Where it reaches a new height, no start is left
  -- over for that loss.
  balance as (
    select
      e.*, sum(e.change) over (partition by e.queues order by e.at desc, e.change desc, e.runner) as missing
    from (
      -- Runners that start within ten seconds have started together, so none is there instead of another.
      select r.runner, r.queues, r.seen_at, greatest(r.seen_at, r.started_at + interval '10 seconds'), 1
      from runner r
      where not r.alive
      union all
      select r.runner, r.queues, r.seen_at, r.started_at, -1 from runner r
    ) e (runner, queues, seen_at, at, change)
  ),
  lost as (
    select distinct on (b.queues, b.missing) b.runner, b.seen_at
    from balance b
    where b.missing > 0
    order by b.queues, b.missing, b.at desc, b.change desc
  )
  select
    'warning', 'runners',
    format('%s gone silent without stopping: %s%s was last seen %s ago',
      rdq._with_noun(count(*) over (), 'runner has', 'runners have'),
      case when count(*) over () > 1 then 'of these, ' end,
      rdq._one_line(l.runner), rdq._in_words(statement_timestamp() - l.seen_at)),
    'select * from rdq.runners where not alive;  -- it was killed, hangs or is cut off, so see its log; '
      'this finding ends when a new runner starts for its queues, or after an hour'
  from lost l
  order by l.seen_at desc, l.runner
  limit 1
$$;

-- Finds live runners with different versions of your code. It does not compare their versions of rdq, because a runner
-- refuses an older schema itself.
create or replace function rdq._doctor_versions()
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  select
    'info', 'runners',
    format('%s code versions run at once: %s%s', count(*),
      string_agg(c.version || ' (' || c.runners || ')', ', ' order by c.version) filter (where c.place <= 10),
      case when count(*) > 10 then ', ...' end),
    'select runner, code_version, started_at from rdq.runners where alive;  -- normal during a deploy'
  from (
    select rdq._one_line(s.code_version) as version, count(*) as runners, row_number() over (order by rdq._one_line(s.code_version)) as place
    from rdq.runners s
    where s.alive and s.code_version is not null
    group by 1
  ) c
  having count(*) > 1
$$;
