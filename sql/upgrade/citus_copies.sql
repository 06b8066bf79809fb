-- Citus copies: Citus has copied functions of 0.2.0 to the worker nodes, some with EXECUTE for PUBLIC.
--
-- Objects of the application may depend on the copies, so they are not dropped. Instead, PUBLIC loses its rights, and
-- Citus is told to stop treating the functions as distributed, so that it makes no more copies.

do $$
declare
  revision_before constant integer := nullif(current_setting('rdq.revision_before'), '');
  last_release constant integer := current_setting('rdq.last_release');
begin
  if to_regclass('pg_catalog.pg_dist_partition') is null or (revision_before < last_release) is not true then
    return;
  end if;
  if citus_is_coordinator() and exists (
    select from pg_dist_object o where (pg_identify_object(o.classid, o.objid, o.objsubid)).schema = 'rdq'
  ) then
    set local citus.enable_ddl_propagation = on;
    revoke all on all routines in schema rdq from public;
    -- Once more, because the first REVOKE has made Citus copy the functions that those call.
    revoke all on all routines in schema rdq from public;
    -- Older versions of Citus lack this form of the function, and can unmark only objects that have been dropped.
    if to_regprocedure('citus_unmark_object_distributed(oid, oid, integer, boolean)') is not null then
      perform citus_unmark_object_distributed(o.classid, o.objid, o.objsubid, false)
      from pg_dist_object o
      where (pg_identify_object(o.classid, o.objid, o.objsubid)).schema = 'rdq';
    end if;
    set local citus.enable_ddl_propagation = off;
  end if;
end
$$;
