-- Rows before: remembers the row versions of all functions and views, just before the load.
--
-- prune.sql takes those that this transaction writes for rdq's own. It must leave out any that the caller, a step or a
-- REVOKE has written earlier in the same transaction.

do $$
begin
  perform set_config('rdq.rows_before', array(
    select concat(p.oid, p.ctid) from pg_proc p where p.pronamespace = 'rdq'::regnamespace
    union all
    select concat(r.oid, r.ctid)
    from pg_class c
    join pg_rewrite r on r.ev_class = c.oid
    where c.relnamespace = 'rdq'::regnamespace
  )::text, true);
end
$$;
