-- Subscriber: a database that receives rdq's tables by logical replication.
--
-- The tasks here belong to the publisher. A worker would run them a second time, and write rows that the publisher then
-- sends too, which stops the replication. So while an enabled subscription feeds rdq.due, workers are "held": their
-- calls write nothing.
--
--   claims, next_due_at          find nothing, as in a paused queue
--   ticks and other upkeep       do nothing; a tick says why in its problems, which every worker logs
--   runner_seen                  records nothing, because a runner of the publisher may have the same name
--   a new policy, a source       are refused as busy. Workers repeat these calls, and begin only after them.
--
-- Each call checks again, so workers start by themselves when the subscription ends. Submits and the actions of
-- operators are never held.

-- Tells whether the caller may call _subscriptions(). A server that hides them from rdq's owner holds no worker.
create or replace function rdq._sees_subscriptions() returns boolean
language sql immutable
-- Declared immutable, so that the planner drops a subquery that it guards. Otherwise PostgreSQL would check the right
-- to that subquery's tables even if it never ran.
return has_table_privilege('pg_catalog.pg_subscription_rel'::regclass, 'select')
  and has_any_column_privilege('pg_catalog.pg_subscription'::regclass, 'select');

-- Returns the subscriptions of a table.
create or replace function rdq._subscriptions(fed regclass) returns table (name text, is_enabled boolean)
language sql stable
as $$
  select s.subname::text, s.subenabled
  from pg_catalog.pg_subscription_rel r
  join pg_catalog.pg_subscription s on s.oid = r.srsubid
  join pg_catalog.pg_database d on d.oid = s.subdbid
  -- A database that was created with a subscriber as its template inherits rows in pg_subscription_rel, but no
  -- subscription. So compare the database too.
  where r.srrelid = fed and d.datname = current_database()
$$;

-- Returns the name of an enabled subscription that feeds a table, or null. One that is still making its initial copy
-- counts.
create or replace function rdq._subscription_of(fed regclass) returns name
language plpgsql stable
as $$
begin
  if not rdq._sees_subscriptions() then
    return null;
  end if;
  -- Workers ask often, and usually there is no subscription. This query finds that out faster than the join below.
  perform from pg_catalog.pg_subscription_rel r where r.srrelid = fed;
  if not found then
    return null;
  end if;
  return (select min(s.name) from rdq._subscriptions(fed) s where s.is_enabled);
end
$$;

-- Returns the name of the subscription because of which this session must do no work, or null. The setting
-- rdq.work_on_subscriber switches that protection off.
create or replace function rdq._holding_subscription() returns name
language sql stable
-- Inlined into its callers. PostgreSQL does not validate a custom setting, so any value but these four counts as off.
as $$
  select case
    when (lower(current_setting('rdq.work_on_subscriber', true)) in ('on', 'true', 'yes', '1')) is not true
    then rdq._subscription_of('rdq.due')
  end
$$;

-- Says why a subscription holds the workers.
create or replace function rdq._subscriber_words(subscription name) returns text
language sql stable
as $$
  select format(
    'workers neither claim nor tick while the subscription %I feeds this database with the tasks of another',
    subscription
  ) || case
    when lower(s.value) not in ('', 'off', 'false', 'no', '0')
    then format('; rdq.work_on_subscriber is %L, which is neither on nor off', left(s.value, 60))
    else ''
  end
  from current_setting('rdq.work_on_subscriber', true) s (value)
$$;

-- Refuses (RD010) a write that a worker cannot do without, while workers are held.
create or replace function rdq._refuse_on_subscriber(what text) returns void
language plpgsql stable
as $$
declare
  subscription constant name := rdq._holding_subscription();
begin
  if subscription is not null then
    raise sqlstate 'RD010' using
      message = format('%s cannot be stored yet: %s', what, rdq._subscriber_words(subscription)),
      hint = 'Try again when the subscription is dropped or disabled. Workers do that by themselves.';
  end if;
end
$$;
