begin;
select plan(2);

-- sql/install.sql says what each profile is for.
create temp table profile (name text, settings text[]);
insert into profile values
  ('quick', '{enable_seqscan=off,plan_cache_mode=force_generic_plan}'),
  ('probe', '{enable_seqscan=off,enable_nestloop=on,jit=off,plan_cache_mode=force_generic_plan}'),
  ('seek', '{enable_seqscan=off,enable_bitmapscan=off,enable_nestloop=on,jit=off,plan_cache_mode=force_generic_plan}'),
  ('walk', '{enable_seqscan=off,enable_bitmapscan=off,enable_sort=off,jit=off,plan_cache_mode=force_generic_plan}'),
  ('search', '{enable_seqscan=off,enable_bitmapscan=off,enable_sort=off,enable_incremental_sort=off,jit=off,plan_cache_mode=force_custom_plan}'),
  ('scan', '{enable_nestloop=on,jit=off,plan_cache_mode=force_custom_plan}'),
  ('join', '{enable_nestloop=off,jit=off,plan_cache_mode=force_generic_plan}');

create temp view planned as
select p.oid::regprocedure as function, s.settings
from pg_proc p
cross join lateral (
  select array_agg(c.entry) as settings
  from unnest(p.proconfig) c (entry)
  where c.entry ~ '^(enable_|jit|plan_cache_mode)'
) s
where p.pronamespace = 'rdq'::regnamespace and s.settings is not null;

select is_empty(
  $$ select * from planned f where not exists (select from profile p where p.settings @> f.settings and p.settings <@ f.settings) $$,
  'a function has the settings of a profile, or none');
select is_empty(
  $$ select * from profile p where not exists (select from planned f where p.settings @> f.settings and p.settings <@ f.settings) $$,
  'every profile is used');

select * from finish();
rollback;
