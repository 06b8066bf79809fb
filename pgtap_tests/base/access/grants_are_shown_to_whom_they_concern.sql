begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(4);

select pg_temp.create_role('viewer'), pg_temp.create_role('operator', '{pay.*}'), pg_temp.create_role('producer', '{mails}');
select $$ select string_agg(concat_ws(' ', role, capability, queues), '; ') from rdq.grants $$ as listing \gset

select is(
  pg_temp.as_role('rdq_test_viewer', :'listing'),
  'rdq_test_operator operator {pay.*}; rdq_test_producer producer {mails}; rdq_test_viewer viewer {*}',
  'a viewer of all queues sees all grants');
select is(pg_temp.as_role('rdq_test_operator', :'listing'), 'rdq_test_operator operator {pay.*}', 'others see their own');
grant rdq_test_producer to rdq_test_operator;
select is(pg_temp.as_role('rdq_test_operator', 'select count(*) from rdq.grants'), '2', 'and those that they inherit');
drop owned by rdq_test_producer;
drop role rdq_test_producer;
select is(count(*), 2::bigint, 'a role that was dropped has none') from rdq.grants;

select * from finish();
rollback;
