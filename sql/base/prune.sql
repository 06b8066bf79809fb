-- Prune: drops functions of an earlier version that this version no longer has.
--
-- All files have been loaded in this transaction, so a function that was not replaced is old: a private function, or a
-- public one with other parameters. Functions that somebody else has added under other names stay. This runs before
-- access.sql, which grants privileges on all functions.

do $$
declare
  stale text;
begin
  -- All in one statement, because they may depend on each other.
  stale := (
    select string_agg(p.oid::regprocedure::text, ', ')
    from pg_proc p
    where p.pronamespace = 'rdq'::regnamespace
      -- Written before this transaction got its number, so neither by it nor by one of its savepoints.
      and age(p.xmin) > age(pg_current_xact_id()::xid)
      and (left(p.proname, 1) = '_' or exists (
        select
        from pg_proc n
        where n.pronamespace = p.pronamespace and n.proname = p.proname and age(n.xmin) <= age(pg_current_xact_id()::xid)
      ))
  );
  if stale is not null then
    execute format('drop function %s', stale);
  end if;
end
$$;
