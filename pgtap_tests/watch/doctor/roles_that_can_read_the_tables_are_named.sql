begin;
\ir ../../helpers/common.psql
\ir ../../helpers/doctor.psql
select plan(4);

create role rdq_test_analyst in role pg_read_all_data;
create role rdq_test_copier;
grant select on rdq.task to rdq_test_copier;
select is(
  pg_temp.found('role rdq_test_analyst'),
  'info: it can read the tables of rdq as a member of pg_read_all_data, so it sees every payload, also what is redacted',
  'a member of pg_read_all_data');
select is(pg_temp.found('role rdq_test_copier'), null, 'a grant on a table is of no use without one on the schema');
grant usage on schema rdq to rdq_test_copier;
select matches(pg_temp.found('role rdq_test_copier'), '^info: it can read the tables of rdq by a grant', 'with it');
select d.advice from rdq.doctor() d where d.subject like 'role %' \gexec
select is_empty($$ select * from rdq.doctor() $$, 'the advice helps');

select * from finish();
rollback;
