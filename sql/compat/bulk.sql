-- The older bulk actions, which have a parameter for each condition. They are released, so they keep working.

create or replace function rdq.redrive_where(
  queue text default null,
  handler text default null,
  error_type text default null,
  error_class text default null,
  dead_reason text default null,
  fingerprint text default null,
  since timestamptz default null,
  until timestamptz default null,
  spread interval default null,
  per_second double precision default null,
  dry_run boolean default false,
  reason text default null,
  canary integer default null,
  halt_at double precision default 0.5,
  halt_min integer default 20,
  to_queue text default null,
  to_handler text default null,
  to_handler_version text default null,
  out_of_order boolean default false,
  redrive_id uuid default null,
  task_ids uuid[] default null,
  request_id text default null
) returns table (
  redrive_id uuid,
  state text,
  matched bigint,
  sent bigint,
  skipped bigint,
  groups jsonb,
  warnings text[]
)
language sql security definer
set search_path = pg_catalog, pg_temp
set extra_float_digits = 1
as $$
  select *
  from rdq.dlq_redrive(
    rdq._filter(queue, handler, error_type, error_class, dead_reason, fingerprint, since, until)
      || jsonb_build_object('redrive_id', redrive_id, 'task_ids', task_ids),
    jsonb_build_object(
      'spread', extract(epoch from spread), 'per_second', per_second, 'dry_run', dry_run, 'reason', rdq._clip_message(reason),
      'canary', canary, 'halt_at', halt_at, 'halt_min', halt_min, 'to_queue', to_queue, 'to_handler', to_handler,
      'to_handler_version', to_handler_version, 'out_of_order', out_of_order, 'request_id', request_id
    )
  )
$$;

comment on function rdq.redrive_where(text, text, text, text, text, text, timestamptz, timestamptz, interval, double precision, boolean, text, integer, double precision, integer, text, text, text, boolean, uuid, uuid[], text) is
'Superseded by `rdq.redrive_many`, and for programs `rdq.dlq_redrive`.

Does what `rdq.dlq_redrive` does, with parameters for most keys of its filter and options. It has no slow start.';

create or replace function rdq.start_purge(
  queue text default null,
  handler text default null,
  error_type text default null,
  error_class text default null,
  dead_reason text default null,
  fingerprint text default null,
  since timestamptz default null,
  until timestamptz default null,
  dry_run boolean default false,
  reason text default null,
  redrive_id uuid default null,
  task_ids uuid[] default null,
  expected bigint default null
) returns table (purge_id uuid, state text, matched bigint, purged bigint, warnings text[])
language sql security definer
set search_path = pg_catalog, pg_temp
as $$
  select p.purge_id, p.state, p.matched, p.purged, p.warnings
  from rdq.dlq_purge(
    rdq._filter(queue, handler, error_type, error_class, dead_reason, fingerprint, since, until)
      || jsonb_build_object('redrive_id', redrive_id, 'task_ids', task_ids),
    jsonb_build_object('dry_run', dry_run, 'reason', rdq._clip_message(reason), 'expected', expected)
  ) p
$$;

comment on function rdq.start_purge(text, text, text, text, text, text, timestamptz, timestamptz, boolean, text, uuid, uuid[], bigint) is
'Superseded by `rdq.purge_many`, and for programs `rdq.dlq_purge`.

Does what `rdq.dlq_purge` does, with parameters for the options, and for the filter except `lane` and `message`.

Errors: RD001, RD002, RD003, RD004 (another number than `expected` matches), RD007, RD010.';

create or replace function rdq.purge_where(
  queue text default null,
  handler text default null,
  error_type text default null,
  error_class text default null,
  dead_reason text default null,
  fingerprint text default null,
  since timestamptz default null,
  until timestamptz default null,
  dry_run boolean default false,
  reason text default null,
  max_tasks integer default 10000,
  redrive_id uuid default null,
  task_ids uuid[] default null,
  expected bigint default null
) returns table (purged bigint, remaining bigint)
language sql security definer
set search_path = pg_catalog, pg_temp
as $$
  select *
  from rdq.dlq_purge_batch(
    rdq._filter(queue, handler, error_type, error_class, dead_reason, fingerprint, since, until)
      || jsonb_build_object('redrive_id', redrive_id, 'task_ids', task_ids),
    jsonb_build_object('dry_run', dry_run, 'reason', rdq._clip_message(reason), 'max_tasks', max_tasks, 'expected', expected)
  )
$$;

comment on function rdq.purge_where(text, text, text, text, text, text, timestamptz, timestamptz, boolean, text, integer, uuid, uuid[], bigint) is
'Superseded by `rdq.purge_many`, and for programs `rdq.dlq_purge_batch`.

Deletes dead letters that match the filter, oldest first. Returns how many it deleted and how many remain. One
call deletes at most `max_tasks` (up to 10,000), and stops after half of the `statement_timeout`: call it again,
each time in a new transaction, until none remains. `rdq.start_purge` goes on by itself instead.

The filter is that of `rdq.dead_letters`; an empty one is refused. `dry_run` only counts. Dead letters that
another transaction has locked are skipped. The audit gets one row for each queue.

- `task_ids`: only these tasks, at most 1,000. Those that are not dead letters of your queues do not match.
- `expected`: the number of dead letters that you have seen. The call is refused if more or fewer match.

Errors: RD001, RD002, RD003, RD004 (another number than `expected` matches), RD007, RD010.';

create or replace function rdq.cancel_where(
  queue text default null,
  handler text default null,
  status text default null,
  since timestamptz default null,
  until timestamptz default null,
  dry_run boolean default false,
  reason text default null,
  max_tasks integer default 10000
) returns table (cancelled bigint, remaining bigint)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
declare
  filter constant jsonb := jsonb_strip_nulls(jsonb_build_object(
    'queue', queue, 'handler', handler, 'status', status, 'since', since, 'until', until
  ));
  queues text[] collate "C";
  gone record;
begin
  perform rdq._check_live_filter(filter);
  perform rdq._check_count('max_tasks', max_tasks);
  queues := case when queue is null then rdq._chosen_queues(null, 'operator') else array[queue] end;
  cancelled := 0;
  if not dry_run then
    for gone in
      select c.queue, count(*) as tasks
      from rdq._cancel_many(
        array(select m.task_id from rdq._live_matching(queues, filter) m where m.status = 'PENDING' limit max_tasks),
        array(select m.task_id from rdq._live_matching(queues, filter) m where m.status = 'IN_FLIGHT' limit max_tasks),
        max_tasks, reason
      ) c
      group by c.queue
      order by c.queue
    loop
      perform rdq._audit('cancel_where', queue => gone.queue, filter => filter, affected => gone.tasks, reason => reason);
      cancelled := cancelled + gone.tasks;
    end loop;
  end if;
  select count(*) into remaining from rdq._live_matching(queues, filter);
  return next;
end
$$;

comment on function rdq.cancel_where(text, text, text, timestamptz, timestamptz, boolean, text, integer) is
'Superseded by `rdq.cancel_many`.

Cancels live tasks that match the filter, as `rdq.cancel` does. Returns how many it cancelled and how many remain.
One call cancels at most `max_tasks` (up to 10,000): call it again, each time in a new transaction, until none
remains.

- `status`: `PENDING` or `IN_FLIGHT`; null means both
- `since`, `until`: limit the time of the submit
- `dry_run`: only counts

An empty filter is refused. Tasks that another transaction has locked are skipped. The audit gets one row for each
queue.

Errors: RD001, RD002, RD007.';

create or replace function rdq._check_live_filter(filter jsonb) returns void
language plpgsql stable
as $$
begin
  perform rdq._check_action_filter(filter);
  if filter ->> 'status' not in ('PENDING', 'IN_FLIGHT') then
    raise sqlstate 'RD002' using
      message = format('status is %s', left(filter ->> 'status', 60)),
      hint = 'Give PENDING or IN_FLIGHT, or null for both. Other tasks cannot be cancelled.';
  end if;
  if filter ? 'handler' then
    perform rdq._check_name('handler', filter ->> 'handler');
  end if;
end
$$;

comment on function rdq._check_live_filter(jsonb) is
'Refuses (RD001, RD002, RD007) a filter over live tasks that is empty or can never match.';

create or replace function rdq._live_matching(queues text[], filter jsonb)
returns table (task_id uuid, queue text, status text)
language sql stable
-- Reads the tickets of the queues, and looks up the task of each.
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  select l.task_id, l.queue, l.status
  from (
    select d.task_id, d.queue, 'PENDING' as status from rdq._waiting d where d.queue = any (queues)
    union all
    select l.task_id, l.queue, 'IN_FLIGHT' from rdq.lease l where l.queue = any (queues)
  ) l
  cross join lateral (select t.handler, t.created_at from rdq.task t where t.id = l.task_id limit 1) t
  where coalesce(l.status = filter ->> 'status', true)
    and coalesce(t.handler = filter ->> 'handler', true)
    and coalesce(t.created_at >= (filter ->> 'since')::timestamptz, true)
    and coalesce(t.created_at < (filter ->> 'until')::timestamptz, true)
$$;

comment on function rdq._live_matching(text[], jsonb) is 'Returns the live tasks of some queues that match a filter.';
