begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/roles.psql
\ir ../helpers/brokers.psql
select plan(25);

select pg_temp.create_role('worker', '{other}'), pg_temp.create_role('operator'), pg_temp.create_role('viewer', '{other}');
select pg_temp.out('a', confirm => false);
select format('''{%s}'', ''{%s}''', l.task_id, l.claim_token) as claim from rdq.lease l \gset

select is(pg_temp.as_role('rdq_test_worker', $$ select rdq.take_in('billing', '[]', '{}', '{}') $$), 'RD007', 'a worker of another queue takes nothing in');
select is(pg_temp.as_role('rdq_test_worker', $$ select rdq.settle('billing', 'orders', now()) $$), 'RD007', 'settles nothing');
select is(pg_temp.as_role('rdq_test_worker', $$ select rdq.source_seen('billing', 'kafka', false, '0', '0') $$), 'RD007', 'changes no source');
select is(pg_temp.as_role('rdq_test_worker', 'select count(*) from rdq.origins(' || :'claim' || ')'), '0', 'reads no origin');
select is(pg_temp.as_role('rdq_test_worker', 'select count(*) from rdq.sent(' || :'claim' || ', ''{x}'')'), '0', 'and confirms nothing');
select is(pg_temp.as_role('rdq_test_operator', 'select count(*) from rdq.origins(' || :'claim' || ')'), '42501', 'an operator opens no trip');
select is(pg_temp.as_role('rdq_test_viewer', 'select count(*) from rdq.sources'), '0', 'a viewer sees only its own sources');
select is(pg_temp.as_role('rdq_test_worker', 'select rdq.' || c.call), 'RD007', 'nor may that worker call ' || c.call)
from unnest(array[
  $$hold_back('billing')$$, $$unread('billing', 'x')$$, $$sighted('billing', '{}', '{}', '{}', '{}')$$, $$settle_read('billing', 'x', now())$$,
  $$source_findings('billing', '{}')$$, $$letters_to_review('billing')$$, $$review_letters('billing', '{}', '{}')$$, $$left_out('billing')$$,
  $$source_groups('billing', '{}')$$, $$group_warnings('billing')$$
]) c (call);
select rdq.grant_access('rdq_test_worker', 'worker', '{billing}');
select is(pg_temp.as_role('rdq_test_worker', 'select count(*) from rdq.sent(' || :'claim' || ', ''{x}'')'), '1', 'the worker of the source confirms');
select is(pg_temp.as_role('rdq_test_operator', 'select (s.sent, t.sent_at is null, s.oldest_sent_age is null)::text from rdq.sources s, rdq.tasks t'),
  '(1,f,f)', 'which an operator sees');

\set search 'select jsonb_array_length(hits) from rdq.search(''rigi'', ''billing'', ''IN_FLIGHT'')'
select is(pg_temp.as_role('rdq_test_viewer', format('select rdq.%s(%L)', f, pg_temp.id('a'))), 'RD003', f || ' hides the task of another queue')
from unnest('{origin_of,awaited}'::text[]) f;
select rdq.grant_access('rdq_test_viewer', 'viewer');
select is(pg_temp.as_role('rdq_test_operator', :'search'), '1', 'key and headers are for those who see payloads');
select is(pg_temp.as_role('rdq_test_viewer', :'search'), '0', 'not for viewers');
select rdq.alter_queue('billing', '{"redact": ["$.card"]}');
select is(pg_temp.as_role('rdq_test_operator', :'search'), '0', 'and not where anything is redacted');
select is(pg_temp.as_role('rdq_test_operator', format('select rdq.settle_task(%L, true)', pg_temp.id('a'))), 'SUCCEEDED', 'an operator settles');

select * from finish();
rollback;
