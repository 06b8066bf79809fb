begin;
\ir ../helpers/recovery.psql
\ir ../helpers/roles.psql
select plan(14);

create temporary view standing as
select s.* from rdq.causes c, rdq.cause_standing(jsonb_build_object('queue', c.queue, 'cause', c.cause)) s;
create temporary view shown (place, words) as
select 'recoveries', r.summary from rdq.recoveries() r
union all select 'standing', s.summary from standing s
union all select distinct 'advice', '; latest error: ' || a.latest_error
  from rdq.causes() c, rdq.cause_advice(c.queue, c.fingerprints) a
union all select 'doctor', d.finding from rdq.doctor() d where d.finding like '%not recovered%';

select pg_temp.down(529, more => '{"message": "overloaded, request 1001"}'), pg_temp.lose('a', 8);
select pg_temp.down(529, more => '{"message": "overloaded, request 1002"}'), pg_temp.live('5 minutes');
select is_empty($$select * from shown where words like '%latest%'$$, 'the same cause in other words is no other error');

select pg_temp.down(400, more => E'{"message": "no credit\\nleft"}'), pg_temp.live('5 minutes', 2);
select alike(s.words, '%; latest error: http.400: no credit left', s.place || ' names the latest error') from shown s;
select is(c.message, 'overloaded, request 1001', 'the message that programs read stays') from rdq.causes() c;
select is(c.message, 'overloaded, request 1001', 'also in the view') from rdq.causes c;

select pg_temp.up(), rdq.submit('q', 'h', 'new', lane => 'a'), pg_temp.work();
select is(s.finding, 'task_failed', 'the success of a new task does not make it probably over') from standing s;
select rdq.redrive(d.task_id) from rdq.dead d
where not exists (select from rdq.attempt a where a.task_id = d.task_id and a.extra is not null) limit 1;
select pg_temp.work();
select is(s.finding, 'task_succeeded', 'that of one of its own does') from standing s;

select pg_temp.down(401), pg_temp.live('30 minutes', 2);
select alike(s.words, '%credentials or billing may need a person; latest error: http.401', s.place || ' names a denial')
from shown s where s.place in ('recoveries', 'doctor');

create role rdq_test_of_r;
select rdq.grant_access('rdq_test_of_r', 'viewer', '{r}');
select is(pg_temp.as_role('rdq_test_of_r', $$select count(*) from rdq.doctor() where finding like '%401%'$$), '0',
  'the viewer of another queue is not told');

select rdq.purge(t.task_id) from (select distinct a.task_id from rdq.attempt a where a.error_type = 'http.401') t;
select is_empty($$select * from shown where words like '%http.401%'$$, 'the error goes with its tasks');
select pg_temp.up(), pg_temp.live('1 hour', 2);
select is_empty('select * from shown', 'and the others still arrive');

select * from finish();
rollback;
