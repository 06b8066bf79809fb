-- A savepoint that writes takes a number of its own, and thousands of them in one transaction slow down replicas and
-- every snapshot. A row tells which one wrote it.
begin;
\ir ../../helpers/common.psql
select plan(3);

select rdq.create_queue('q');
select pg_temp.write_dead('q', 100);

select count(*) from rdq.dead d, rdq.redrive(d.task_id);
select is(array[count(*), count(distinct d.xmin::text)], '{100,1}', 'a redrive of each') from rdq.due d;
select count(rdq.cancel(d.task_id)) from rdq.due d;
select is(array[count(*), count(distinct d.xmin::text)], '{100,1}', 'a cancel of each') from rdq.dead d;
select count(rdq.purge(d.task_id)) from rdq.dead d;
select is(array[count(*), count(distinct a.xmin::text)], '{100,1}', 'a purge of each') from rdq.audit a where a.action = 'purge';

select * from finish();
rollback;
