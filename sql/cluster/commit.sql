-- Commit on Citus: a submit or a completion commits together with the application's distributed writes, or is refused.
--
-- If a transaction has written to just one other node, Citus commits there first and here afterwards, without two-phase
-- commit, because it does not count writes to local tables such as ours. A crash in between would keep the
-- application's row and lose its task. But Citus does use two-phase commit after any INSERT ... SELECT that passes
-- through this node, even one of no rows, which opens no connection and writes nothing. So rdq runs such an insert into
-- "the anchor", the empty distributed table rdq_citus.anchor.
--
-- Citus manages the schema rdq_citus, but must not manage the schema rdq. It would copy this node's over those of the
-- other nodes, and drop theirs when this one is dropped. So every installation switches the propagation of DDL off; see
-- upgrade/begin.sql.
--
-- The pragmas are for plpgsql_check, which runs without Citus and so does not find its tables.

-- Tells whether the server has loaded the library of Citus.
create or replace function rdq._citus_is_loaded() returns boolean
language sql immutable
-- Declared immutable, because only a restart can load Citus. So the planner replaces the call by its result, and
-- without Citus the checks of this file cost nothing.
return pg_catalog.current_setting('citus.version', true) is not null;

-- Tells whether this session is one that Citus has opened from another node, to do a part of that node's transaction.
create or replace function rdq._called_by_citus() returns boolean
language sql stable
return rdq._citus_is_loaded() and pg_catalog.starts_with(pg_catalog.current_setting('application_name'), 'citus_internal');

-- Sets whether Citus repeats the DDL and grants of this transaction on the other nodes. Returns the setting before.
create or replace function rdq._propagate_ddl(setting text) returns text
language plpgsql
as $$
declare
  before constant text := current_setting('citus.enable_ddl_propagation', true);
begin
  if rdq._citus_is_loaded() then
    perform set_config('citus.enable_ddl_propagation', setting, true);
  end if;
  return before;
end
$$;

-- Tells whether the anchor exists as a distributed table. Call it only where the extension citus is installed.
create or replace function rdq._has_anchor() returns boolean
language plpgsql stable
as $$
begin
  perform 'pragma:disable:check';
  return exists (select from pg_dist_partition p where p.logicalrelid = to_regclass('rdq_citus.anchor'));
end
$$;

-- Returns the command that creates a missing anchor.
create or replace function rdq._anchor_advice() returns text
language sql immutable
return 'rdq-runner migrate --reload  # on the coordinator; if rdq runs on the workers: rdq-runner cluster install';

-- Makes Citus commit this transaction in two phases. Refuses (RD004) if a cluster lacks the anchor. Also refuses a call
-- that Citus has pushed down to this node by itself, and not through the front (coordinator/front.sql).
create or replace function rdq._force_two_phase_commit() returns boolean
language plpgsql security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  perform 'pragma:disable:check';
  if to_regclass('pg_catalog.pg_dist_partition') is null then
    return true;
  elsif rdq._called_by_citus() then
    if current_setting('rdq.routed', true) is distinct from 'on' then
      raise sqlstate 'RD004' using
        message = 'Citus has pushed this call of rdq down to the node of a shard, which may not own the queue',
        hint = 'Call rdq in a statement that names no distributed table, and not in a trigger of one. Read the rows first, as in: '
          'do $do$ declare r record; begin for r in select ... loop perform rdq.submit(...); end loop; end $do$';
    end if;
  elsif rdq._has_anchor() then
    insert into rdq_citus.anchor select generate_series(1, 0);
  elsif exists (select from pg_dist_partition) and exists (select from pg_dist_node n where n.groupid <> 0) then
    raise sqlstate 'RD004' using
      message = 'rdq is not set up for Citus: a crash could commit distributed writes without this call',
      hint = 'Run once: ' || rdq._anchor_advice();
  end if;
  return true;
end
$$;

-- Makes sure that the transaction commits on all nodes or on none, and returns true. Raises an error if it cannot.
create or replace function rdq._commit_together() returns boolean
language sql volatile
-- Inlined, and then the constant true on a plain PostgreSQL.
return not rdq._citus_is_loaded() or rdq._force_two_phase_commit();

-- On a Citus coordinator: creates the anchor if there are worker nodes. Also revokes PUBLIC's rights on the functions
-- of 0.2.0 that Citus has copied to those nodes.
create or replace function rdq._set_up_citus() returns void
language plpgsql
as $$
declare
  propagation text;
begin
  perform 'pragma:disable:check';
  if to_regclass('pg_catalog.pg_dist_partition') is null then
    return;
  end if;
  propagation := rdq._propagate_ddl('on');
  -- Without worker nodes, Citus would place the anchor's shard on "localhost", and then refuse to add any node.
  if citus_is_coordinator() and not rdq._has_anchor() and exists (select from pg_dist_node n where n.groupid <> 0 and n.isactive) then
    create schema if not exists rdq_citus;
    create table if not exists rdq_citus.anchor (id integer primary key check (false));
    perform create_distributed_table('rdq_citus.anchor', 'id', colocate_with => 'none', shard_count => 1);
  end if;
  perform rdq._propagate_ddl(propagation);
end
$$;

-- For rdq.doctor: reports a Citus cluster in which the anchor is missing, so that rdq cannot force two-phase commit.
create or replace function rdq._doctor_citus()
returns table (severity text, subject text, finding text, advice text)
language plpgsql stable
as $$
begin
  perform 'pragma:disable:check';
  if to_regclass('pg_catalog.pg_dist_partition') is not null then
    return query
    select
      case when exists (select from pg_dist_partition) then 'error' else 'warning' end, 'database',
      'rdq is not set up for Citus: once there is a distributed table, submits and transactional completions are refused',
      rdq._anchor_advice()
    where not rdq._has_anchor() and exists (select from pg_dist_node n where n.groupid <> 0);
  end if;
end
$$;
