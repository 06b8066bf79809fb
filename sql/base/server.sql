-- Server: what rdq-server asks under its own login, besides checking tokens: whether a session of the console has
-- ended, and whether a task exists. Each answer is only a yes or a no.
--
-- A session is a signed cookie, which the database never sees. Only its end is stored, until the cookie has expired.

create or replace function rdq.end_session(id bytea, expires_at timestamptz) returns void
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  perform rdq._require_anywhere('server');
  if (octet_length(id) between 1 and 64 and isfinite(expires_at)) is not true then
    raise sqlstate 'RD002' using
      message = 'id or expires_at is not valid',
      hint = 'Give an id of 1 to 64 bytes, and a finite time.';
  end if;
  insert into rdq.ended_session (expires_at, id) values (end_session.expires_at, end_session.id) on conflict do nothing;
  -- Clean up: each call adds one row and deletes up to 100 expired ones. A row is kept a day beyond its expiry, because
  -- the servers' clocks, and not the database's, decide when a cookie expires.
  delete from rdq.ended_session s
  where (s.expires_at, s.id) in (
    select o.expires_at, o.id
    from rdq.ended_session o
    where o.expires_at < now() - interval '1 day'
    order by o.expires_at
    limit 100
    for update skip locked
  );
end
$$;

comment on function rdq.end_session(bytea, timestamptz) is
'Records that a session of the console has ended. No server then accepts a copy of the cookie. `id` (up to 64 bytes)
and `expires_at`, the latest end of the session, identify it together. Errors: RD002, RD007.';

create or replace function rdq.session_has_ended(
  id bytea, expires_at timestamptz, role oid default null, began_at timestamptz default null
) returns boolean
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  perform rdq._require_anywhere('server');
  return exists (select from rdq.ended_session s where s.expires_at = session_has_ended.expires_at and s.id = session_has_ended.id)
    -- A revocation leaves a session with fewer rights, or none. It must not get them back. Reads audit_by_queue.
    or coalesce((
      select min(a.at) filter (where a.action = 'revoke_access') < max(a.at) filter (where a.action = 'grant_access')
      from rdq.audit a
      where a.queue is null and a.at > began_at and case when a.action in ('grant_access', 'revoke_access') then
        pg_has_role(role, to_regrole(coalesce(a.after, a.before) ->> 'role'), 'usage')
      end
    ), false);
end
$$;

comment on function rdq.session_has_ended(bytea, timestamptz, oid, timestamptz) is
'Tells whether `rdq.end_session` was called with this `id` and `expires_at`; a day after `expires_at`, that may be
forgotten. It is also true if, after `began_at`, `role` has lost a capability and then got one.
Errors: RD007.';

create or replace function rdq.known_tasks(task_ids uuid[]) returns setof uuid
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  perform rdq._require_anywhere('server');
  return query select t.id from rdq.task t where t.id = any (task_ids);
end
$$;

comment on function rdq.known_tasks(uuid[]) is
'Returns those of the ids that belong to a task. A server may ask it before a submit with an `Idempotency-Key`.
Errors: RD007.';
