begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/roles.psql
\ir ../helpers/brokers.psql
select plan(9);

select pg_temp.create_role('worker', '{other}'), pg_temp.create_role('operator'), pg_temp.create_role('viewer', '{other}');
select pg_temp.out('a', confirm => false);
select format('''{%s}'', ''{%s}''', l.task_id, l.claim_token) as claim from rdq.lease l \gset

select is(pg_temp.as_role('rdq_test_worker', $$ select rdq.take_in('billing', '[]', '{}', '{}') $$), 'RD007', 'a worker of another queue takes nothing in');
select is(pg_temp.as_role('rdq_test_worker', $$ select rdq.settle('billing', 'orders', now()) $$), 'RD007', 'settles nothing');
select is(pg_temp.as_role('rdq_test_worker', $$ select rdq.source_seen('billing', 'kafka', false, '0', '0') $$), 'RD007', 'changes no source');
select is(pg_temp.as_role('rdq_test_worker', 'select count(*) from rdq.origins(' || :'claim' || ')'), '0', 'reads no origin');
select is(pg_temp.as_role('rdq_test_worker', 'select count(*) from rdq.sent(' || :'claim' || ', ''{x}'')'), '0', 'and confirms nothing');
select is(pg_temp.as_role('rdq_test_operator', 'select count(*) from rdq.origins(' || :'claim' || ')'), '42501', 'an operator reads no origin');
select is(pg_temp.as_role('rdq_test_viewer', 'select count(*) from rdq.sources'), '0', 'a viewer sees only its own sources');
select rdq.grant_access('rdq_test_worker', 'worker', '{billing}');
select is(pg_temp.as_role('rdq_test_worker', 'select count(*) from rdq.sent(' || :'claim' || ', ''{x}'')'), '1', 'the worker of the source confirms');
select is(pg_temp.as_role('rdq_test_operator', 'select (s.sent, t.sent_at is null, s.oldest_sent_age is null)::text from rdq.sources s, rdq.tasks t'),
  '(1,f,f)', 'which an operator sees');

select * from finish();
rollback;
