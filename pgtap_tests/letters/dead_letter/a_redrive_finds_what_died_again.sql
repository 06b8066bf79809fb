begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(9);

select rdq.create_queue('q'), rdq.create_queue('other');
select pg_temp.write_dead('q', 10);
select r.run_id as earlier from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}', max_tasks => 1) r \gset
select rdq.fail(c.task_id, c.claim_token, 'Earlier', error_class => 'PERMANENT') from pg_temp.claim_one('q') c;
select r.run_id as redrive
from rdq.start_run('redrive', '{"queue": "q", "error_type": "E"}', '{"slow_start": false}', max_tasks => 3) r \gset
select rdq.fail(c.task_id, c.claim_token, 'E', error_class => 'PERMANENT') from pg_temp.claim_one('q') c;
select rdq.fail(c.task_id, c.claim_token, 'New', 'order 1', error_class => 'PERMANENT') from pg_temp.claim_one('q') c;
select rdq.fail(c.task_id, c.claim_token, 'New', 'order 2', error_class => 'PERMANENT') from pg_temp.claim_one('q') c;

select is(array_agg(d.message), '{order 2,order 1,null}', 'the newest first')
from rdq.dlq_list(jsonb_build_object('redrive_id', :'redrive')) d;
select is(array_agg(d.error_type), '{Earlier}', 'each redrive has its own')
from rdq.dlq_list(jsonb_build_object('redrive_id', :'earlier')) d;
select is(array_agg(d.message), '{order 1}', 'page by page')
from rdq.dlq_list(jsonb_build_object('redrive_id', :'redrive'), max_rows => 1) p
cross join rdq.dlq_list(jsonb_build_object('redrive_id', :'redrive'), max_rows => 1, after => p.page) d;
select is(count(*), 1::bigint, 'the rest of the filter applies')
from rdq.dlq_list(jsonb_build_object('error_type', 'E', 'redrive_id', :'redrive'));
select is(
  array_agg(concat_ws(' ', g.error_type, g.count, g.first_dead_at < g.last_dead_at, g.sample_message)), '{New 2 t order 2,E 1 f}',
  'the groups leave out other dead letters of the same cause')
from rdq.dlq_groups(jsonb_build_object('redrive_id', :'redrive')) g;
select is(t.count, 3::bigint, 'and so do the totals') from rdq.dlq_totals(jsonb_build_object('redrive_id', :'redrive'), 'handler') t;
select throws_ok($$select rdq.dlq_list(jsonb_build_object('redrive_id', gen_random_uuid()))$$, 'RD003', null,
  'an unknown redrive is refused');

select pg_temp.create_role('operator', '{other}'), pg_temp.create_role('viewer', '{q}');
select format($$select count(*) from rdq.dlq_list(jsonb_build_object('redrive_id', %L))$$, :'redrive') as counting \gset
select is(pg_temp.as_role('rdq_test_operator', :'counting'), 'RD003', 'and so is that of others');
update rdq.dead set queue = 'other' where error_type = 'New';
select is(pg_temp.as_role('rdq_test_viewer', :'counting'), '1', 'what died in a queue of others is not shown');

select * from finish();
rollback;
