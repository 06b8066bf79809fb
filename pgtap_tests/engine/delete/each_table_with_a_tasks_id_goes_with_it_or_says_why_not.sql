-- A new table with a task's id belongs into _delete_tasks(), or into the list below with its reason.
begin;
select plan(2);

create temp table stays (name text, because text);
insert into stays
select unnest(names::text[]), because
from (
  values
    ('{due, lease, dead, archived}', 'whoever deletes a task has first taken its ticket, which is the lock'),
    ('{dedupe}', 'only a live task holds a key, and a withdrawal frees it with the ticket'),
    ('{audit}', 'it is the record of the deletion; only the contents of edits go with the task'),
    ('{stopping}', 'the handler may still run, and counts for limits until the row expires'),
    ('{claim_request}', 'a row is the answer to a claim of several tasks, and a tick deletes it after their leases'),
    ('{batch, run_edit, redriven, retraction}', 'they are a run''s, which has yet to skip or count the task'),
    ('{outcome}', 'a row lists many tasks, and the tick that reads it skips those that are gone'),
    ('{incident_record}', 'it is about a cause, and names tasks only as examples'),
    ('{recovery_task}', 'only a tick writes it, and drops the row when it finds the task gone')
) s (names, because);

create temp view goes as
select m.name[1] as name
from pg_proc p, regexp_matches(p.prosrc, 'delete from rdq[.]([a-z_]+)', 'g') m (name)
where p.oid in ('rdq._delete_tasks'::regproc, 'rdq._forget_withdrawals'::regproc);

select bag_eq(
  $$ select name collate "C" from goes where name <> 'task' union all select name from stays $$,
  $$
    select distinct c.relname::text
    from pg_class c
    join pg_attribute a on a.attrelid = c.oid
    where c.relnamespace = 'rdq'::regnamespace and c.relkind in ('r', 'p')
      and a.atttypid in ('uuid'::regtype, 'uuid[]'::regtype) and a.attname ~ 'task|letter|dead'
  $$,
  'each table with the id of a task is listed once: it goes with the task, or stays for a reason');
select is(count(*), 1::bigint, 'and the task itself goes') from goes where name = 'task';

select * from finish();
rollback;
