-- Archived letters: lists the dead letters that were put aside. actions/archive.sql moves them.

-- Converts a row of rdq.archived to the type rdq.dead, which _matches() takes.
create or replace function rdq._letter(ticket rdq.archived) returns rdq.dead
language sql immutable parallel safe
-- A row constructor, by position, because the planner can see through it, so that a condition on a field can use an
-- index of rdq.archived. If rdq.dead gains a column, the installation fails here.
return row(
  ticket.task_id, ticket.queue, ticket.handler, ticket.life, ticket.dead_at, ticket.reason, ticket.error_class,
  ticket.error_type, ticket.message, ticket.fingerprint, ticket.code_version, ticket.redrive_id, ticket.lane_id, ticket.seq,
  ticket.blocks
)::rdq.dead;

-- Returns the archived dead letters that match a filter, in the queues that match patterns.
create or replace function rdq._archived_matching(filter jsonb, patterns text[]) returns setof rdq.archived
language sql stable
-- The planner inlines this function into the calling query. As in _dead_matching(), the lane is tested separately, so
-- that its ids are computed only once.
as $$
  select a.*
  from rdq.archived a
  where rdq._matches(rdq._letter(a), filter - 'lane', patterns)
    and (filter ->> 'lane' is null or a.lane_id = any ((select rdq._lane_ids(filter ->> 'lane'))::uuid[]))
$$;

create or replace function rdq.archived_letters(filter jsonb default '{}', max_rows integer default 100, after text default null)
returns table (
  task_id uuid,
  queue text,
  handler text,
  lane text,
  dead_at timestamptz,
  archived_at timestamptz,
  dead_reason text,
  error_class text,
  error_type text,
  message text,
  fingerprint text,
  page text
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  selection constant jsonb := rdq._visible_filter(filter);
  patterns constant text[] := rdq._queue_patterns('viewer');
  whole_in constant jsonb := rdq._whole_in();
  last record := rdq._page_end(after);
  listed bigint;
begin
  perform rdq._check_count('max_rows', max_rows);
  return query
  select
    a.task_id, a.queue, a.handler, (select t.lane from rdq.task t where t.id = a.task_id), a.dead_at, a.archived_at,
    a.reason, a.error_class, a.error_type, rdq._shown_message(a.message, a.queue, whole_in), a.fingerprint,
    rdq._page(a.dead_at, a.task_id)
  from (
    select a.*
    from rdq._archived_matching(selection, patterns) a
    where after is null or (a.dead_at, a.task_id) < (last.at, last.task_id)
    order by a.dead_at desc, a.task_id desc
    limit max_rows
  ) a
  order by a.dead_at desc, a.task_id desc;
  get diagnostics listed = row_count;
  perform rdq._say_if_cut(listed, max_rows);
end
$$;

comment on function rdq.archived_letters(jsonb, integer, text) is
'Returns a page of the archived dead letters that match a filter. It is that of `rdq.archived_groups`; the one that died last
comes first. For the next page, give the value of `page` in the last row as `after`. Errors: RD001, RD002, RD003, RD007.';
