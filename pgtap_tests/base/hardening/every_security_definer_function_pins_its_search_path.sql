-- So does every public function whose body PostgreSQL reads at each call: a stranger's function of a better type must not
-- come before a built-in one. Only those that call a handler keep the caller's path, because the handler needs it.
begin;
select plan(3);

create temporary table definer as
select p.oid::regprocedure::text as name, regexp_replace(s.setting, '^search_path=', '') as path
from pg_proc p
left join lateral unnest(p.proconfig) s (setting) on s.setting like E'search\\_path=%'
where p.pronamespace = 'rdq'::regnamespace and (p.prosecdef or left(p.proname, 1) <> '_' and p.prosqlbody is null)
  and (p.prosecdef or p.proname not in ('work', 'guard', 'rehearse'));

select cmp_ok(count(*), '>', 20::bigint, 'there are such functions') from definer;
select is_empty(
  $$ select d.name, d.path from definer d where d.path is null or d.path !~ '^pg_catalog(, .*)?, pg_temp$' or d.path ~ E'public|"\\$user"' $$,
  'pg_catalog comes first, pg_temp last');

select is_empty(
  $$
    select distinct p.proname, m.found[1]
    from pg_proc p
    cross join regexp_matches(regexp_replace(p.prosrc, E'--[^\n]*|''[^'']*''', '', 'g'), '(?<![.a-z0-9_])([a-z0-9_]+)[(]', 'g') m (found)
    where p.pronamespace = 'rdq'::regnamespace
      and p.proname in ('work', '_work_on_one', 'guard', 'rehearse', '_call_handler', '_call_and_undo', '_misfit', '_restore_settings',
        '_session_settings', '_arguments_as_input', '_as_input', '_cast_back', '_convert', '_is_convertible',
        '_misfit_column', '_set_input_settings', '_temporary_objects', '_drop_temporary', '_closing_commands',
        '_close_others')
      and m.found[1] not in ('coalesce', 'nullif', 'greatest', 'least')
  $$,
  'what runs with the path of the caller names the schema of each function that it calls');

select * from finish();
rollback;
