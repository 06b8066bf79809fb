begin;
\ir ../../helpers/common.psql
select plan(7);

select rdq.create_queue('q'), pg_temp.write_dead('q', 10002);
select d.task_id as archived from rdq.dead d limit 1 \gset
select rdq.archive(:'archived'), rdq.submit('q', 'h', 'x', error => '{"type": "E", "retry_after": 600}');

select is((r.redrive_id, r.state, r.matched, r.sent, r.skipped, r.groups #> '{0,count}')::text, '(,DRY_RUN,10001,0,0,10001)',
  'no retry matches')
from rdq.redrive_where('q', dry_run => true) r;
select is(r.matched, 0::bigint, 'nor the id of an archived letter') from rdq.redrive_where(task_ids => array[:'archived'::uuid]) r;
select throws_ok($$ select rdq.redrive_where(queue => null, reason => 'all') $$, 'RD002', 'the filter is empty', 'nulls are no filter');
select * from rdq.redrive_where('q', request_id => 'once') \gset
select is(array[:'state', :'matched', :'sent', :'skipped'], '{RUNNING,10001,10000,0}', 'ten thousand go at once');
select is(r.redrive_id, :'redrive_id', 'a repeated request is the same redrive') from rdq.redrive_where('q', request_id => 'once') r;
select is(a.filter, '{"queue": "q"}', 'the audit has the filter as it was given') from rdq.audit_log a where a.redrive_id = :'redrive_id';
select ok(not p.proargnames && '{payload,content_type,headers}', 'it takes no edit')
from pg_proc p where p.oid = 'rdq.redrive_where'::regproc;

select * from finish();
rollback;
