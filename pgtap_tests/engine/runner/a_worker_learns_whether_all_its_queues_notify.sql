begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(5);

select rdq.create_queue(q.name) from unnest('{loud,silent}'::text[]) q (name);
select rdq.alter_queue('silent', '{"notify": false}');
select pg_temp.create_role('worker', '{loud}');

select is(rdq.notifies('{loud}'), true, 'by default, a queue does');
select is(rdq.notifies('{loud,silent}'), false, 'one that does not is enough');
select is(rdq.notifies(null), false, 'null means all queues');
select is(pg_temp.as_role('rdq_test_worker', 'select rdq.notifies(null)::text'), 'true', 'of the caller');
select throws_ok($$ select rdq.notifies('{gone}') $$, 'RD001', null, 'an unknown queue is an error');

select * from finish();
rollback;
