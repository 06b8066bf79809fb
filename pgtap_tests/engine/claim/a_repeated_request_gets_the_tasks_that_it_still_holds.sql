begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/roles.psql
select plan(13);

create function pg_temp.ask(request_id text, runner text default 'w') returns text[]
language sql
return array(select c::text from rdq.claim('{q}', runner, 3, request_id => request_id) c);

select pg_temp.stored() as before \gset
select is(pg_temp.ask('1'), '{}', 'an empty claim');
select is(pg_temp.stored(), :'before', 'records nothing');

select pg_temp.put('_ a b');
select pg_temp.fail(pg_temp.start());
select pg_temp.pass('25 hours');
select pg_temp.ask('1') as answer \gset
select is(pg_temp.ask('1'), :'answer', 'a repeat has the same rows, in every column');
select is(pg_temp.ask('2') || pg_temp.ask('1', 'other'), '{}', 'another id or runner does not get them');

select pg_temp.create_role('worker');
select $$ select count(*) from rdq.claim(null, 'w', 3, request_id => '1') $$ as count \gset
select is(pg_temp.as_role('rdq_test_worker', :'count'), '0', 'nor does another role');
select pg_temp.put('c', queue => 'r');
select is(pg_temp.as_role('rdq_test_worker', :'count') || pg_temp.as_role('rdq_test_worker', :'count'), '11', 'which has its own');
select rdq.grant_access('rdq_test_worker', 'worker', '{q}');
select is(pg_temp.as_role('rdq_test_worker', :'count'), '0', 'as long as it may work in the queue');

select pg_temp.report('a1 c1');
select pg_temp.pass('2 minutes');
select is(problems, null, 'a tick') from rdq.tick();
select is(count(*), 1::bigint, 'forgets the request that has ended') from rdq.claim_request;
select is(cardinality(pg_temp.ask('1')), 2, 'a task that was reported is left out');

select pg_temp.pass('31 days');
select pg_temp.put('d');
select pg_temp.ask('1') as answer \gset
select is(cardinality(:'answer'::text[]), 1, 'after the leases have expired, it claims anew');
select is(pg_temp.ask('1'), :'answer', 'and that claim can be repeated');
select throws_ok($$ select pg_temp.ask('') $$, 'RD002', 'request_id is 0 characters long');

select * from finish();
rollback;
