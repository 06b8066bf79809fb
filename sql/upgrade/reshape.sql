-- Reshape: drops those functions of earlier schemas that return other columns today, because CREATE OR REPLACE cannot
-- change a result. An old function is known by lacking newest_column. A public function whose parameters change only
-- their types must be dropped here too, because prune.sql would take it for an application's.
--
-- This is not a migration step, because the migration tool yoyo commits each step before it loads the functions.
-- Workers would find no rdq.claim in between.

do $$
declare
  stale regprocedure;
begin
  for stale in
    select p.oid
    from (
      values
        ('_submit_many', 'outcome'),
        ('claim', 'lane'), ('exchange', 'lane'), ('_low_water_marks', 'turns_from'),
        ('recent_queue_stats', 'demand'), ('_distinct_policies', 'given'),
        ('_preview', 'counts')
    ) f (name, newest_column)
    join pg_proc p on p.pronamespace = 'rdq'::regnamespace and p.proname = f.name
    where f.newest_column <> all (p.proargnames)
      -- Leave the function alone if rdq was not installed, or if today's version exists too. It is then an
      -- application's.
      and current_setting('rdq.revision_before') <> ''
      and not exists (
        select
        from pg_proc n
        where n.pronamespace = p.pronamespace and n.proname = f.name and f.newest_column = any (n.proargnames)
      )
  loop
    execute format('drop function %s', stale);
  end loop;
end
$$;
