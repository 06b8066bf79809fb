-- Upkeep marks: where a tick starts to search for passed deadlines, ended tasks and old claim requests.
--
-- A tick deletes these from the lower end of an index. An old snapshot keeps the deleted entries, so each tick would
-- read all that the earlier ones have passed. Instead, one tick a minute searches from the beginning, and stores where
-- the live rows begin.
--
-- A row may appear below a mark, by a late commit, an import or a clock that was set back. It then waits for the next
-- such search. That only delays its removal: a claim checks the deadline of each task itself.

-- Returns one row with the marks of a queue: -infinity if it has none, or if no tick has renewed them.
create or replace function rdq._upkeep_marks(queue text)
returns table (
  deadlines_from timestamptz, successes_from timestamptz, deaths_from timestamptz, requests_from timestamptz
)
language sql stable
-- Inlined into its callers.
as $$
  select
    coalesce(m.deadlines_from, '-infinity'), coalesce(m.successes_from, '-infinity'),
    coalesce(m.deaths_from, '-infinity'), coalesce(m.requests_from, '-infinity')
  from (select) one
  left join (
    select m.*
    from rdq.upkeep_mark m
    -- The table is usually empty, and this one look spares a probe for each queue.
    where exists (select from rdq.upkeep_mark)
      and m.queue = _upkeep_marks.queue collate "C"
      and m.looked_at between clock_timestamp() - interval '2 minutes' and clock_timestamp()
    limit 1
  ) m on true
  offset 0
$$;

-- Renews the marks that are a minute old. A queue gets marks only if it has a low-water mark, which is the sign of an
-- old snapshot, and if the search reads at least worth_pages.
create or replace function rdq._renew_upkeep_marks(queues text[], worth_pages integer default 100) returns void
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment timestamptz;
  name text collate "C";
  pages_before bigint;
  mark rdq.upkeep_mark;
begin
  if not rdq._try_mutex('rdq.low_water') then
    return;
  end if;
  moment := clock_timestamp();
  delete from rdq.upkeep_mark m
  where m.ctid = any (array(
    select o.ctid
    from rdq.upkeep_mark o
    where (o.queue = any (queues) and o.looked_at not between moment - interval '1 minute' and moment) is true
    for update skip locked
  ));
  for name in
    select w.queue
    from rdq.low_water w
    where (w.queue = any (queues)) is true and not exists (select from rdq.upkeep_mark m where m.queue = w.queue)
  loop
    pages_before := rdq._upkeep_pages_read();
    -- Reads due_by_deadline, attempt_by_success, dead_to_retain and claim_request_by_time from their lower ends.
    select
      name, moment,
      least(moment, (
        select d.give_up_at from rdq.due d where d.queue = name and d.give_up_at <= moment order by 1 limit 1
      )),
      least(moment, (
        select a.finished_at from rdq.attempt a where a.queue = name and a.outcome = 'SUCCEEDED' order by 1 limit 1
      )),
      -- With "= any", dead_by_time does not have this order.
      least(moment, (
        select d.dead_at from rdq.dead d
        where d.queue = any (array[name]) and not coalesce(d.blocks, false) order by d.queue, 1 limit 1
      )),
      least(moment, (select r.checked_at from rdq.claim_request r where r.queue = name order by 1 limit 1))
    into mark.queue, mark.looked_at, mark.deadlines_from, mark.successes_from, mark.deaths_from, mark.requests_from;
    if rdq._upkeep_pages_read() - pages_before >= worth_pages then
      insert into rdq.upkeep_mark select mark.* on conflict do nothing;
    end if;
  end loop;
end
$$;

-- Returns a count that grows with each page that this session reads of the tables that have upkeep marks.
create or replace function rdq._upkeep_pages_read() returns bigint
language sql volatile
-- Pages and not time, so that a busy machine alone delays no deadline.
as $$
  select sum(pg_stat_get_xact_blocks_fetched(t.id))::bigint
  from unnest('{rdq.due,rdq.attempt,rdq.dead,rdq.claim_request}'::regclass[]) t (id)
$$;
