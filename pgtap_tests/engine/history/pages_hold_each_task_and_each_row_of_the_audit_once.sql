begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(9);

select rdq.create_queue('q'), rdq.create_queue('r'), pg_temp.write_dead('q', 7), pg_temp.write_dead('r', 7);
select rdq.submit('q', 'h', 'x') from generate_series(1, 14);
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'tester', 7) c;
select count(*) from rdq.claim('{q}', 'tester', 7);
select rdq.submit('q', 'h', 'x', run_at => '2999-01-01', lane => case when n % 2 = 0 then 'l' end) from generate_series(1, 7) n;
update rdq.attempt set finished_at = now();

create function pg_temp.paged(status text, after text default null) returns uuid[]
language plpgsql
as $$
begin
  return (
    select array_agg(t.task_id) || pg_temp.paged(paged.status, (array_agg(t.page))[count(*)])
    from rdq.tasks('q', paged.status, 2, after) t
    having count(*) > 0
  );
end
$$;

select is(pg_temp.paged('PENDING'), array_agg(task_id order by task_id), 'tasks of one time, with and without a lane')
from rdq.tasks where queue = 'q' and status = 'PENDING';
select is(pg_temp.paged('IN_FLIGHT'), array_agg(task_id order by lease_expires_at, task_id), 'tasks of one claim')
from rdq.tasks where queue = 'q' and status = 'IN_FLIGHT';
select is(pg_temp.paged('SUCCEEDED'), array_agg(task_id order by task_id desc), 'successes of one time')
from rdq.tasks where queue = 'q' and status = 'SUCCEEDED';
select is(pg_temp.paged('DEAD'), array_agg(task_id order by finished_at desc, task_id desc), 'dead letters')
from rdq.tasks where queue = 'q' and status = 'DEAD';
select throws_ok($$ select rdq.tasks('q', 'dead') $$, 'RD002', null, 'an unknown status is refused');
select throws_ok($$ select rdq.tasks('none', 'DEAD') $$, 'RD001', null, 'so is an unknown queue');

select rdq.pause_run(r.run_id) from rdq.start_run('redrive', '{"handler": "h"}', '{"per_second": 0.001, "slow_start": false}') r;
select is(array_agg(a.action), '{pause_redrive,redrive_where,create_queue}', 'the audit of a queue has the events of its redrives')
from rdq.audit_log('q') a;
select pg_temp.create_role('viewer', '{q}');
select is(pg_temp.as_role('rdq_test_viewer', 'select array_agg(queue) from rdq.audit_log(max_rows => 2)'), '{q,q}',
  'hidden rows take no place on a page');
insert into rdq.audit (id, at, actor, action, queue, affected) select n, now(), 'ada', 'cancel', 's', 1 from generate_series(1, 5) n;
select is(array_agg(a.id), '{3,2}', 'a page can end among rows of one time') from rdq.audit_log('s', max_rows => 2, after => 4) a;

select * from finish();
rollback;
