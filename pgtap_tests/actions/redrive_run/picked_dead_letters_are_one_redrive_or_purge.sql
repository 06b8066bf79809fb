begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(12);

select rdq.create_queue(q), pg_temp.write_dead(q, 4) from unnest('{q,r}'::text[]) q;
select pg_temp.create_role('operator', '{q}');
select array_agg(d.task_id) as ids from unnest('{q,r}'::text[]) q, rdq.dlq_list(jsonb_build_object('queue', q), max_rows => 2) d \gset

select throws_ok($$ select rdq.start_run('purge', jsonb_build_object('queue', 'q', 'task_ids', '{}'::uuid[])) $$, 'RD002', null,
  'an empty list does not mean all');
select throws_ok($$ select rdq.start_run('purge', jsonb_build_object('queue', 'q', 'task_ids', '{null}'::uuid[])) $$, 'RD002', null,
  'nor does a null in it');
select throws_ok($$ select rdq.start_run('redrive', jsonb_build_object('task_ids', array_fill(rdq.uuid_v7(), '{1001}')),
  '{"slow_start": false}') $$, 'RD002', null, 'it is bounded');
select is(pg_temp.as_role('rdq_test_operator',
  format($$select matched from rdq.preview_run('redrive', jsonb_build_object('task_ids', %L::uuid[]))$$, :'ids')),
  '2', 'tasks of hidden queues do not match');
select is(r.groups #>> '{0,count}', '4', 'a dry run groups what was picked')
from rdq.preview_run('redrive', jsonb_build_object('task_ids', :'ids'::uuid[])) r;
select * from rdq.start_run('redrive', jsonb_build_object('task_ids', :'ids'::uuid[] || :'ids' || rdq.uuid_v7()),
  '{"slow_start": false}') \gset
select is(array[:matched, :done], '{4,4}', 'repeated and unknown ids do not count');

select rdq.fail(c.task_id, c.claim_token, 'E', error_class => 'PERMANENT') from rdq.claim('{q}', 'tester', 10) c;
select is(r.matched, 2::bigint, 'what died again can be redriven')
from rdq.preview_run('redrive', jsonb_build_object('redrive_id', :'run_id')) r;
select is(pg_temp.as_role('rdq_test_operator', format($$select rdq.start_run('purge', jsonb_build_object('redrive_id', %L))$$, :'run_id')),
  'RD003', 'but not by naming a hidden redrive');
select is(p.matched, 2::bigint, 'it can be purged') from rdq.preview_run('purge', jsonb_build_object('redrive_id', :'run_id')) p;
select throws_ok($$ select rdq.start_run('purge', '{"queue": "q"}', '{"seen_count": 3}') $$, 'RD004', null,
  'a purge of more than were seen is refused');
select is(p.done, 2::bigint, 'picked tasks that are alive stay')
from rdq.start_run('purge', jsonb_build_object('task_ids', :'ids'::uuid[]), '{"seen_count": 2}') p;
select is(array_agg(concat_ws(' ', a.action, a.queue, a.affected, jsonb_array_length(a.filter -> 'task_ids')) order by a.id),
  '{redrive_where q 2 2,redrive_where r 2 2,start_purge q 2 2}', 'the audit has a row for each queue, with its own ids only')
from rdq.audit a where a.filter ? 'task_ids';

select * from finish();
rollback;
