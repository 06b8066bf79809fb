-- Handler policies: workers declare the retry policies that their code has, and people list and drop them.
--
-- A policy is stored, so that it holds after its worker has crashed. engine/task_policy.sql says which value wins.
-- declarations.sql says how they are stored, and who locks what.

create or replace function rdq.declare_policies(queues text[], policies jsonb)
returns table (queue text, handler text, policy jsonb, remedy text)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
set intervalstyle = 'postgres'
set extra_float_digits = 1
as $$
declare
  chosen constant text[] collate "C" := array(select distinct unnest(rdq._chosen_queues(queues)));
  entries constant jsonb := rdq._checked_entries(policies);
begin
  return query
  select b.queue, b.handler, b.policy, format('select rdq.drop_policy(%L, %L);', b.queue, b.handler)
  from rdq._declare(chosen, entries) b
  order by b.queue collate "C", b.handler collate "C";
exception when lock_not_available then
  perform rdq._refuse_busy('the policy of a handler');
end
$$;

comment on function rdq.declare_policies(text[], jsonb) is
'Stores the retry policies that a worker''s code has for its handlers. Call it once for the queues that the worker serves,
before the first claim. Null `queues` means the same as in `rdq.claim`.

`policies` has a key for each handler, also for one without a policy. Its value is an object with any of `max_attempts`,
`ambiguous_attempts`, `vanish_limit`, `backoff_base`, `backoff_factor`, `backoff_cap`, `ladder` and `jitter`, which are
written like the settings of a queue. It replaces what was declared for that handler, even if it is empty. The queue''s
setting `handlers` overrules it. The call raises a notice for a new value that another setting cuts, up to 100 of them.

If a handler names its own queue, give that under the key `queue`. The policy still holds in all of `queues`, but it is
listed and warned of only there.

A ban on repeats, which is an `ambiguous_attempts` or `vanish_limit` of 1, stays until another value is declared for
that key. The result has a row for each queue and handler with a ban that the code lacks, up to 1,000. Log that row:
`policy` has the ban, and `remedy` the statement that removes it.

On a logical subscriber, a policy that differs from the stored one is refused as busy. Repeat the call until it works.

Errors: RD001, RD002, RD007, RD010.';

create or replace function rdq.drop_policy(queue text, handler text) returns boolean
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
declare
  administered constant text[] := rdq._queue_patterns('admin');
  queues text[];
  dropped record;
  was_dropped boolean := false;
begin
  perform rdq._require('admin', queue);
  perform rdq._queue(queue);
  -- A handler that names this queue is not listed in its worker's other queues, so nobody would drop it there.
  queues := array(
    select q.queue from rdq.queue q, rdq._entry(q.queue, nullif(handler, '')) e
    where e.entry <> '{}' and rdq._permitted(q.queue, administered)
      and drop_policy.queue collate "C" in (q.queue, e.entry ->> 'queue')
  );
  perform rdq._lock_lists(queues) where queues <> '{}';
  for dropped in
    select q.name, e.entry - 'queue' as policy, (rdq._handler_policy(q.name, handler)).max_attempts
    from unnest(queues) q (name), rdq._entry(q.name, handler) e
    where e.entry <> '{}'
  loop
    perform rdq._replace_entries(array[dropped.name], array[handler], '{}');
    perform rdq._audit('drop_policy', queue => dropped.name, before => jsonb_build_object(handler, dropped.policy));
    perform rdq._warn_of_lower_budget(queue, handler, dropped.max_attempts) where dropped.name = queue collate "C";
    was_dropped := true;
  end loop;
  perform rdq._forget_unused_declarations(queues) where queues <> '{}';
  return was_dropped;
exception when lock_not_available then
  perform rdq._refuse_busy('the policy of a handler');
end
$$;

comment on function rdq.drop_policy(text, text) is
'Removes the policy that workers have declared for a handler, with its bans. If the handler names `queue`, that is also
done in the other queues of its worker whose admin you are. Returns false if there was none. The
setting `handlers` stays. A waiting task that has had more attempts than are then allowed becomes a dead letter. A worker that
still has the policy in its code declares it again when it starts. Errors: RD001, RD007, RD010.';

create or replace function rdq.declared_policies(queue text) returns jsonb
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  perform rdq._require('viewer', queue);
  return rdq._declared_policies((rdq._queue(queue)).queue);
end
$$;

comment on function rdq.declared_policies(text) is
'Returns the policies that workers have declared in a queue. They have the form that `rdq.declare_policies` takes, and
include the bans that were kept. A handler that names another queue is left out.
Errors: RD001, RD007.';

create or replace function rdq.handler_policies(queue text)
returns table (handler text, setting text, value jsonb, source text)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set intervalstyle = 'postgres'
set extra_float_digits = 1
as $$
declare
  settings rdq.queue;
begin
  perform rdq._require('viewer', queue);
  settings := rdq._queue(queue);
  return query
  select h.name, s.setting, s.value, case when s.implied_by is null then s.source else 'implied' end
  from rdq._handlers_with_policy(queue) h (name)
  cross join lateral rdq._policy_sources(settings, h.name, null) with ordinality s
  where s.source <> 'queue'
  order by h.name collate "C", s.ordinality;
end
$$;

comment on function rdq.handler_policies(text) is
'Lists the retry policies of the handlers of a queue. Each value that is not the queue''s has a row. `source` is
`handlers` for that setting of the queue, `code` for what a worker has declared, `kept` for a ban on repeats that earlier
code has declared, and `implied` where another value of the handler has raised a default or set aside the queue''s
`ladder`. A handler that names another queue is listed only if the setting has it. Errors: RD001, RD007.';

-- Returns the policies that were declared in a queue, by handler, without those that name another queue.
create or replace function rdq._declared_policies(queue text) returns jsonb
language sql stable
as $$
  select coalesce(jsonb_object_agg(e.key, e.value - '{queue,kept}'::text[]), '{}')
  from jsonb_each(rdq._entries(queue)) e
  where rdq._listed_in(array[queue], e.value ->> 'queue') <> '{}'
$$;
