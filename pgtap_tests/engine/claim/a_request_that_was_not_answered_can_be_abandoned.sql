begin isolation level read committed;
\ir ../../helpers/lanes.psql
select plan(6);

select rdq.submit('q', 'h', 'x', max_attempts => 1) as id \gset
select array[claim_token] as tokens from rdq.claim('{q}', 'w', request_id => '1') \gset
select is(array(select rdq.abandon_claim('w', '1', :'tokens')), array[:'id'::uuid], 'the task is handed back');
select is(outcome, 'RELEASED', 'the history says so') from rdq.history(:'id');
select is(attempt_count, 1, 'it has kept its budget') from rdq.claim('{q}', 'w', request_id => '1');
select is(count(*), 0::bigint, 'the old tokens do not abandon the new claim') from rdq.abandon_claim('w', '1', :'tokens');

select pg_temp.put('_');
select pg_temp.put('a', queue => 'r');
select rdq.claim('{q,r}', 'w', 2, request_id => '2');
select pg_temp.report('x _2');
select rdq.purge(id) from named where lane is null;
select rdq.drop_queue('q');
select is(count(*), 1::bigint, 'a dropped queue takes its requests with it') from rdq.claim_request;
select is(count(*), 1::bigint, 'except one that holds other tasks') from rdq.claim('{r}', 'w', request_id => '2');

select * from finish();
rollback;
