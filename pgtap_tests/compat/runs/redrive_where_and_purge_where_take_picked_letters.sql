begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(13);

select rdq.create_queue(q), pg_temp.write_dead(q, 4) from unnest('{q,r}'::text[]) q;
select pg_temp.create_role('operator', '{q}');
select array_agg(d.task_id) as ids from unnest('{q,r}'::text[]) q, rdq.dead_letters(q, max_rows => 2) d \gset

select throws_ok($$ select rdq.purge_where('q', task_ids => '{}') $$, 'RD002', null, 'an empty list does not mean all');
select throws_ok($$ select rdq.purge_where('q', task_ids => '{null}') $$, 'RD002', null, 'nor does a null in it');
select throws_ok($$ select rdq.redrive_where(task_ids => array_fill(rdq.uuid_v7(), '{1001}')) $$, 'RD002', null, 'it is bounded');
select is(pg_temp.as_role('rdq_test_operator', format('select matched from rdq.redrive_where(task_ids => %L, dry_run => true)', :'ids')),
  '2', 'tasks of hidden queues do not match');
select is(r.groups #>> '{0,count}', '4', 'a dry run groups what was picked') from rdq.redrive_where(task_ids => :'ids', dry_run => true) r;
select * from rdq.redrive_where(task_ids => :'ids'::uuid[] || :'ids' || rdq.uuid_v7()) \gset
select is(array[:matched, :sent], '{4,4}', 'repeated and unknown ids do not count');

select rdq.fail(c.task_id, c.claim_token, 'E', error_class => 'PERMANENT') from rdq.claim('{q}', 'tester', 10) c;
select is(r.matched, 2::bigint, 'what died again can be redriven') from rdq.redrive_where(redrive_id => :'redrive_id', dry_run => true) r;
select is(pg_temp.as_role('rdq_test_operator', format('select rdq.purge_where(redrive_id => %L)', :'redrive_id')),
  'RD003', 'but not by naming a hidden redrive');
select is(p.remaining, 2::bigint, 'it can be purged') from rdq.purge_where(redrive_id => :'redrive_id', dry_run => true) p;
select throws_ok($$ select rdq.purge_where('q', expected => 3) $$, 'RD004', null, 'a purge of more than expected is refused');
select throws_ok($$ select rdq.purge_where('q', expected => 5) $$, 'RD004', null, 'and one of fewer');
select is(p.purged, 2::bigint, 'picked tasks that are alive stay') from rdq.purge_where(task_ids => :'ids', expected => 2) p;
select is(array_agg(concat_ws(' ', a.action, a.queue, a.affected, jsonb_array_length(a.filter -> 'task_ids')) order by a.id),
  '{redrive_where q 2 2,redrive_where r 2 2,purge_where q 2 2}', 'the audit has a row for each queue, with its own ids only')
from rdq.audit a where a.filter ? 'task_ids';

select * from finish();
rollback;
