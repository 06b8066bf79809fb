begin;
\ir ../../helpers/withdraw.psql
\ir ../../helpers/roles.psql
select plan(11);

select pg_temp.remind('old'), pg_temp.create_role('producer', '{q}'), pg_temp.create_role('worker'), pg_temp.create_role('operator');
create role rdq_test_nobody;
grant usage on schema rdq to rdq_test_nobody;
grant execute on function rdq.withdraw to rdq_test_nobody;
select pg_temp.stored() as before \gset

select throws_ok($$ select rdq.withdraw('q', null) $$, 'RD002', 'dedupe_key is null', 'a null key');
select throws_ok($$ select rdq.withdraw('q', '') $$, 'RD002', 'dedupe_key is empty', 'an empty key');
select throws_ok($$ select rdq.withdraw('absent', 'k') $$, 'RD001', null, 'an unknown queue');
select throws_ok($$ select rdq.withdraw(null, 'k') $$, 'RD001', null, 'no queue');
select is(pg_temp.as_role('rdq_test_producer', $$ select rdq.withdraw('r', 'k') $$), 'RD007', 'a producer of another queue');
select is(pg_temp.as_role('rdq_test_nobody', $$ select rdq.withdraw('q', 'k') $$), 'RD007', 'a role without a capability, even with the privilege');
select is(pg_temp.as_role('rdq_test_worker', $$ select rdq.withdraw('q', 'k') $$), '42501', 'a worker');
select is(pg_temp.as_role('rdq_test_operator', $$ select rdq.withdraw('q', 'k') $$), '42501', 'an operator');
select is(pg_temp.stored(), :'before', 'none of them has changed anything');

savepoint open;
select rdq.pause_queue('q', rdq._drain_reason('node:5432'));
select throws_ok($$ select rdq.withdraw('q', 'k') $$, 'RD010', null, 'a queue whose tasks may be on another node');
rollback to open;
select is(pg_temp.as_role('rdq_test_producer', $$ select rdq.withdraw('q', 'k') $$), '(1,0)', 'the producer of the queue may');

select * from finish();
rollback;
