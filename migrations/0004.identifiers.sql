-- Names are compared and sorted byte by byte, whatever the collation of the database is, or becomes after an upgrade of
-- the system's libraries. So every column with names of queues, handlers or runners, and with classes, reasons or
-- fingerprints, is collate "C". Texts that people write (messages, reasons) keep the collation of the database.
--
-- Views, and functions that were parsed with these columns or take or return whole rows, are dropped first; all of them are
-- loaded again after the migrations. The indexes on the columns are rebuilt, but the tables are not rewritten. Only rdq's
-- own objects are dropped: if one of a user's depends on them, PostgreSQL refuses the step and names it.
--
-- Corrects ec963b8cb025511603557db61661068e854a67fdbbf43a63f53cfb1b15d5bee1, which needs no repair where it was applied.
-- Corrects 6e7fdcdfd31ca32401f5f11b490997b5f4635d3666eef2488cbf178429e9abbe too, which PostgreSQL 15.20 refuses over 0.1.0.
-- Corrects 51832667dc2df94b96cae4b1cc1f077fdb252078534bd52a1c3084bbb4ad2755 too, which took a user's view for rdq's.
-- Corrects 4181210b277ae9669e8abee3995fa6487e57f4836e400b12246387bec2c6fbc2 too, which fails if repeated on revision 41.

do $$
declare
  -- A schema with a revision has had this step. If yoyo repeats it there, only the new rdq.redrive_run is altered.
  is_upgrade constant boolean := to_regprocedure('rdq.version()') is not null and to_regprocedure('rdq.revision()') is null;
  change record;
begin
  for change in
    with recursive identifier as materialized (
      select a.attrelid::regclass as relation, a.attname as name, a.atttypid::regtype as type
      from (
        values
          ('rdq.queue'::regclass, '{queue,on_version_mismatch}'::name[]),
          ('rdq.task'::regclass, '{queue,handler,handler_version,content_type,dedupe_key}'::name[]),
          ('rdq.due'::regclass, '{queue}'::name[]),
          ('rdq.lease'::regclass, '{queue,runner,code_version}'::name[]),
          ('rdq.low_water'::regclass, '{queue}'::name[]),
          ('rdq.dead'::regclass, '{queue,handler,reason,error_class,error_type,fingerprint,code_version}'::name[]),
          ('rdq.attempt'::regclass, '{queue,outcome,error_class,error_type,runner,code_version,late_outcome}'::name[]),
          ('rdq.dedupe'::regclass, '{queue}'::name[]),
          ('rdq.redrive_run'::regclass, '{state,phase,queues}'::name[]),
          ('rdq.redriven'::regclass, '{outcome}'::name[]),
          ('rdq.audit'::regclass, '{action,queue}'::name[]),
          ('rdq.access'::regclass, '{capability,queues}'::name[]),
          ('rdq.endpoint'::regclass, '{queue,handler,url,secret}'::name[]),
          ('rdq.runner'::regclass, '{runner,host,version,code_version,queues}'::name[])
      ) t (relation, names)
      join pg_attribute a on a.attrelid = t.relation and a.attname = any (t.names)
      where a.attcollation <> '"C"'::regcollation
    ),
    ours as (
      select p.oid
      from pg_proc p
      where p.pronamespace = 'rdq'::regnamespace and (left(p.proname, 1) = '_' or p.proname in ('fingerprint', 'redrive_status', 'submit'))
    ),
    of_column as (
      select d.classid, d.objid
      from pg_depend d
      join pg_class c on c.oid = d.refobjid and c.relnamespace = 'rdq'::regnamespace
      where d.refclassid = 'pg_class'::regclass and d.classid = 'pg_proc'::regclass
      union
      select d.classid, d.objid
      from pg_depend d
      join pg_type t on d.refobjid in (t.oid, t.typarray) and t.typnamespace = 'rdq'::regnamespace and t.typtype = 'c'
      where d.refclassid = 'pg_type'::regclass and d.classid = 'pg_proc'::regclass
      union
      select d.classid, d.objid
      from of_column o
      join pg_depend d on d.refclassid = o.classid and d.refobjid = o.objid and d.classid = 'pg_proc'::regclass
    ),
    of_view as (
      select distinct d.objid
      from pg_depend d
      join pg_type t on t.oid = d.refobjid
      join pg_class c on c.oid = t.typrelid and c.relkind = 'v' and c.relnamespace = 'rdq'::regnamespace
      where d.classid = 'pg_proc'::regclass and d.refclassid = 'pg_type'::regclass
    )
    select 1 as place, format('drop function %s', string_agg(v.objid::regprocedure::text, ', ')) as command
    from of_view v
    where v.objid in (select o.oid from ours o)
    having count(*) > 0 and exists (select from identifier)
    union all
    select 2, format('drop view %s', string_agg(c.oid::regclass::text, ', '))
    from pg_class c
    where c.relnamespace = 'rdq'::regnamespace and c.relkind = 'v' and (left(c.relname, 1) = '_'
      or c.relname in ('audit_log', 'dead_letters', 'endpoints', 'queue_stats', 'queues', 'redrives', 'runners', 'tasks'))
    having count(*) > 0 and exists (select from identifier)
    union all
    select 3, format('drop function %s', string_agg(o.objid::regprocedure::text, ', '))
    from of_column o
    where o.objid in (select r.oid from ours r) and o.objid not in (select v.objid from of_view v)
    having count(*) > 0 and exists (select from identifier)
    union all
    select 4, format('alter table %s %s', i.relation,
      string_agg(format('alter column %I type %s collate "C"', i.name, i.type), ', '))
    from identifier i
    group by i.relation
    order by place
  loop
    -- Before the first installation, all views and functions are a user's.
    continue when change.place < 4 and not is_upgrade;
    execute change.command;
  end loop;
end
$$;
