-- Declarations: stores the policies that workers declare, at a cost that grows with handlers plus queues.
--
--   entry         what is stored for a handler: its policy, under "queue" the queue that it names, and under "kept" the
--                 keys of the bans that its code lacks
--   ban           an ambiguous_attempts or vanish_limit of 1. It stays until another value is declared, or a person
--                 drops it, because one old worker that restarts must not repeat charges
--   declaration   the entries of some handlers. It never changes, and any number of queues share it
--   list          the row "handlers." of rdq.queue_setting, whose keys are the ids of a queue's declarations. No two of
--                 these have the same handler. It outlasts its queue, so that one of the same name has it at once
--
-- Revisions 40 to 42 stored an entry as the row "handlers.NAME". Such a row holds until that handler changes. An
-- upgrade leaves it alone, since a call with an older snapshot would find it in neither place.
--
-- Locks. A call that changes nothing takes none. Any other locks the lists of its queues in the order of their names,
-- and waits for nothing else: it passes over a declaration that is locked. So workers that start together do not
-- deadlock, and those of other queues are never in the way.

-- Declares checked entries in some queues, audits and warns of what changes, and returns the bans that are kept.
create or replace function rdq._declare(queues text[], entries jsonb)
returns table (queue text, handler text, policy jsonb)
language plpgsql
as $$
declare
  most_bans constant integer := 1000;
  change record;
  changed_queues text[] := '{}';
  changed_handlers text[] := '{}';
  budgets jsonb := '[]';
begin
  if exists (select from rdq._declared_changes(queues, entries) c where c.before <> c.after) then
    perform rdq._lock_lists(queues);
    for change in select * from rdq._declared_changes(queues, entries) c where c.before <> c.after loop
      budgets := budgets || rdq._budgets(change.alike, change.before, change.changed, jsonb_array_length(budgets));
      perform rdq._replace_entries(change.alike, array(select jsonb_object_keys(entries)), change.after);
      perform rdq._audit_declaration(change.alike, change.changed, change.before, change.after);
      changed_queues := changed_queues || change.alike;
      changed_handlers := changed_handlers || change.changed;
    end loop;
    perform rdq._forget_unused_declarations(queues);
    perform rdq._warn_of_declared(changed_queues, changed_handlers);
    perform rdq._warn_of_lower_budget(b.queue, b.handler, b.attempts)
    from jsonb_to_recordset(budgets) b (queue text, handler text, attempts integer);
  end if;
  return query
  select q.name, e.key, (select jsonb_object_agg(k.key, 1) from jsonb_array_elements_text(e.value -> 'kept') k (key))
  from rdq._declared_changes(queues, entries) c
  cross join jsonb_each(c.after) e
  cross join unnest(rdq._listed_in(c.alike, e.value ->> 'queue')) q (name)
  where e.value ? 'kept'
  limit most_bans;
end
$$;

-- Decides the entry of a handler from the stored one, which may be null, and the one of its code. Null means none.
--
--   stored                     code                       result
--   {"max_attempts": 1}        {}                         null
--   {"vanish_limit": 1}        {"jitter": 0}              {"vanish_limit": 1, "jitter": 0, "kept": ["vanish_limit"]}
--   {"vanish_limit": 1}        {"vanish_limit": 2}        {"vanish_limit": 2}
create or replace function rdq._next_entry(stored jsonb, code jsonb) returns jsonb
language plpgsql immutable
as $$
declare
  entry jsonb := code;
  ban text;
begin
  foreach ban in array '{ambiguous_attempts, vanish_limit}'::text[] loop
    if stored -> ban = '1' and not code ? ban then
      entry := entry || jsonb_build_object(ban, 1, 'kept', coalesce(entry -> 'kept', '[]') || to_jsonb(ban));
    end if;
  end loop;
  return case when entry - 'queue' <> '{}' then entry end;
end
$$;

-- Says what some entries would change in some queues. Those that have stored the same for these handlers are "alike",
-- and share a row. before and after have the entries by handler, and changed the names of those that differ.
create or replace function rdq._declared_changes(queues text[], entries jsonb)
returns table (alike text[], before jsonb, after jsonb, changed text[])
language plpgsql stable
as $$
declare
  -- The declarations that have one of the handlers.
  concerned constant text[] := array(
    select l.id
    from (select distinct unnest(rdq._declaration_ids(q.name))::text from unnest(queues) q (name)) l (id)
    where exists (select from rdq.declared_policy d where d.declaration_id = l.id::uuid and entries ? d.handler)
  );
  stored jsonb;
begin
  for alike in
    select array_agg(q.name order by q.name collate "C")
    from unnest(queues) q (name)
    group by
      array(select l.id from unnest(rdq._declaration_ids(q.name)) l (id) where l.id::text = any (concerned)),
      (select jsonb_object_agg(s.handler, s.entry) from rdq._single_entries(q.name) s where entries ? s.handler)
    order by min(q.name collate "C")
  loop
    stored := rdq._entries(alike[1]);
    select
      coalesce(jsonb_object_agg(e.key, stored -> e.key) filter (where stored ? e.key), '{}'),
      coalesce(jsonb_object_agg(e.key, n.entry) filter (where n.entry is not null), '{}'),
      array_agg(e.key order by e.key collate "C") filter (where n.entry is distinct from stored -> e.key)
    into before, after, changed
    from jsonb_each(entries) e
    cross join lateral rdq._next_entry(stored -> e.key, e.value) n (entry);
    return next;
  end loop;
end
$$;

-- Locks the lists of some queues, and makes those that are missing. End with _forget_unused_declarations().
create or replace function rdq._lock_lists(queues text[]) returns void
language plpgsql
as $$
begin
  perform rdq._refuse_on_subscriber('the policy of a handler');
  insert into rdq.queue_setting as s (queue, setting, value)
  select q.name, rdq._declared_row(''), '{}' from unnest(queues) q (name) order by q.name collate "C"
  on conflict on constraint queue_setting_pkey do update set value = s.value where false;
end
$$;

-- Takes some handlers out of the declarations of some queues, and adds one with new entries. The caller has locked
-- their lists.
create or replace function rdq._replace_entries(queues text[], handlers text[], entries jsonb) returns void
language plpgsql
as $$
declare
  former record;
  replacement jsonb;
begin
  for former in
    select l.id::text, l.names, d.entries - handlers as rest
    from (
      select l.id, array_agg(q.name) as names
      from unnest(queues) q (name), unnest(rdq._declaration_ids(q.name)) l (id)
      group by l.id
    ) l
    cross join lateral (
      select jsonb_object_agg(d.handler, d.policy) from rdq.declared_policy d where d.declaration_id = l.id
    ) d (entries)
    where d.entries ?| handlers
    union all
    select '', queues, entries
  loop
    replacement := rdq._stored_declaration(former.rest);
    update rdq.queue_setting s
    set value = s.value - former.id || replacement
    where s.queue = any (former.names collate "C") and s.setting = rdq._declared_row('');
  end loop;
  delete from rdq.queue_setting s
  using unnest(queues) q (name), rdq._single_entries(q.name) e
  where e.handler = any (handlers) and s.queue = q.name collate "C" and s.setting = rdq._declared_row(e.handler);
end
$$;

-- Finds or stores a declaration with these entries, and returns it as a list. Without entries, that is empty.
create or replace function rdq._stored_declaration(entries jsonb) returns jsonb
language plpgsql
as $$
declare
  wanted constant bytea := sha256(convert_to(entries::text, 'UTF8'));
  found_id uuid;
begin
  if entries = '{}' then
    return '{}';
  end if;
  -- An update, and not only a lock, so that a transaction with an older snapshot fails if it takes the row for unused.
  update rdq.declaration d
  set digest = wanted
  where d.id = (select o.id from rdq.declaration o where o.digest = wanted order by o.id limit 1 for update skip locked)
  returning d.id into found_id;
  if found_id is null then
    insert into rdq.declaration (id, digest) values (gen_random_uuid(), wanted) returning id into found_id;
    insert into rdq.declared_policy (declaration_id, handler, policy)
    select found_id, e.key, e.value from jsonb_each(entries) e;
  end if;
  return jsonb_build_object(found_id, true);
end
$$;

-- Deletes the empty lists among those that the caller has locked, and each declaration that is in no list.
create or replace function rdq._forget_unused_declarations(queues text[]) returns void
language plpgsql
as $$
declare
  unused uuid[];
begin
  delete from rdq.queue_setting s
  where s.queue = any (queues collate "C") and s.setting = rdq._declared_row('') and s.value = '{}';
  unused := array(
    select d.id from rdq.declaration d where d.id in (select rdq._unused_declarations()) for update skip locked
  );
  -- Look again, because somebody may have put one into a list just before we locked it.
  unused := array(select unnest(unused) intersect select rdq._unused_declarations());
  delete from rdq.declared_policy d where d.declaration_id = any (unused);
  delete from rdq.declaration d where d.id = any (unused);
end
$$;

-- Returns the declarations that are in no list. It reads a row for each queue.
create or replace function rdq._unused_declarations() returns setof uuid
language sql stable
as $$
  select d.id from rdq.declaration d
  except
  select jsonb_object_keys(s.value)::uuid from rdq.queue_setting s where s.setting = rdq._declared_row('')
$$;

-- Forgets what was declared in the queues that were dropped long ago, unless a handler must run only once there: a
-- worker that is still running would not declare that again.
create or replace function rdq._forget_dropped_queues() returns void
language plpgsql
as $$
declare
  since constant timestamptz := clock_timestamp() - interval '30 days';
begin
  delete from rdq.queue_setting s
  where (s.queue, s.setting) in (
    select o.queue, o.setting
    from rdq.queue_setting o
    where starts_with(o.setting, rdq._declared_row('')) and not exists (select from rdq.queue q where q.queue = o.queue)
      -- Reads audit_by_queue.
      and (select true from rdq.audit a where a.queue = o.queue and a.at > since limit 1) is null
      and not rdq._entries(o.queue) @? '$.* ? (@.max_attempts == 1 || @.ambiguous_attempts == 1 || @.vanish_limit == 1)'
    for update skip locked
  );
  perform rdq._forget_unused_declarations('{}') where found;
end
$$;

-- Writes a row of the audit for each of some queues. It counts the handlers whose policy has changed, and shows the
-- first few. It names no other queue, since the reader may not be meant to know of that.
create or replace function rdq._audit_declaration(queues text[], changed text[], before jsonb, after jsonb) returns void
language plpgsql
as $$
declare
  most_shown constant integer := 10;
  shown record;
begin
  select
    jsonb_object_agg(h.name, (before -> h.name) - 'queue') filter (where before ? h.name) as was,
    jsonb_object_agg(h.name, coalesce(after -> h.name, '{}') - 'queue') as has
  into shown
  from unnest(changed[:most_shown]) h (name);
  perform rdq._audit('declare_policy', q.name, affected => cardinality(changed), before => shown.was, after => shown.has)
  from unnest(queues) q (name);
end
$$;
