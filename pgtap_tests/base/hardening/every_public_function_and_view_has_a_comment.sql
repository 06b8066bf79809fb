begin;
select plan(3);

select is_empty(
  $$
    select p.oid::regprocedure
    from pg_proc p
    where p.pronamespace = 'rdq'::regnamespace and left(p.proname, 1) <> '_'
      and coalesce(length(obj_description(p.oid, 'pg_proc')), 0) < 10
  $$,
  'public functions');
select is_empty(
  $$
    select p.oid::regprocedure
    from pg_proc p
    where p.pronamespace = 'rdq'::regnamespace and left(p.proname, 1) = '_' and obj_description(p.oid, 'pg_proc') is not null
  $$,
  'a private function has none, because it is explained above its source');
select is_empty(
  $$
    select c.oid::regclass
    from pg_class c
    where c.relnamespace = 'rdq'::regnamespace and c.relkind in ('v', 'm')
      and coalesce(length(obj_description(c.oid, 'pg_class')), 0) < 10
  $$,
  'views');

select * from finish();
rollback;
