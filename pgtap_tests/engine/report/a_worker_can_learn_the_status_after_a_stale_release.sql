begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/roles.psql
select plan(4);

select pg_temp.create_role('worker', '{q}');
select pg_temp.put('_');
select * from pg_temp.claim_one('q') \gset
select rdq.cancel(:'task_id');
select is(count(*), 0::bigint, 'the release is stale') from rdq.release(array[:'task_id'::uuid], array[:'claim_token'::uuid]);

select pg_temp.stored() as before,
  format($$ select status from rdq.report('{%s}', array[gen_random_uuid()], '{null}') $$, :'task_id') as ask \gset
select is(pg_temp.as_role('rdq_test_worker', :'ask'), 'DEAD', 'a report with a token that nobody has tells the status');
select is(pg_temp.stored(), :'before', 'and changes nothing');
select rdq.grant_access('rdq_test_worker', 'worker', '{r}');
select is(pg_temp.as_role('rdq_test_worker', :'ask'), '', 'a worker of other queues learns nothing');

select * from finish();
rollback;
