begin;
\ir ../../helpers/runs.psql
\ir ../../helpers/roles.psql
select plan(7);

select pg_temp.create_role('operator', '{q}'), pg_temp.bury('a', 3), pg_temp.bury('b', 1, 'r');
select array(select id from named) as ids, pg_temp.stored() as before \gset
select throws_ok($$select rdq.start_run('purge', task_ids => null)$$, 'RD002', null, 'null is no list');
select throws_ok($$select rdq.start_run('redrive', task_ids => '{null}')$$, 'RD002', null, 'and no id');
select throws_ok($$select rdq.start_run('cancel', task_ids => array_fill(gen_random_uuid(), array[1000001]))$$, 'RD002', null,
  'a list is bounded');
select is(pg_temp.stored(), :'before', 'so far, nothing has changed');
select is(r.matched, 0::bigint, 'no ids do nothing') from rdq.start_run('purge', task_ids => '{}') r;
select is(pg_temp.as_role('rdq_test_operator', format(
  $$select done || ' ' || left_out::text from rdq.start_run('purge', '{}', '{"reason": "spam"}', %L)$$, :'ids'
)), '3 {"unknown": 1}', 'a foreign task is unknown');
select is(sum(jsonb_array_length(a.filter -> 'task_ids')), 3::bigint, 'the audit has the ids of the others')
from rdq.audit a where a.reason = 'spam';

select * from finish();
rollback;
