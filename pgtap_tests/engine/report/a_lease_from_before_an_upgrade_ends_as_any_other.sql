-- Functions of an older version leave the new columns of a lease empty.
begin;
select plan(3);
\ir ../../helpers/common.psql

select rdq.create_queue('q', '{"backoff_base": "0 seconds", "jitter": 0}');
select rdq.submit('q', 'h', 'x', dedupe_key => 'k') as id \gset
select task_id, claim_token from rdq.claim('{q}', 'w') \gset
select rdq.fail(:'task_id', :'claim_token', 'E');
select task_id, claim_token from rdq.claim('{q}', 'w') \gset
update rdq.lease set attempt_no = null, has_key = null;

select ok(rdq.complete(:'task_id', :'claim_token'), 'the report counts');
select is(array_agg(a.attempt_no || ' ' || a.outcome order by a.attempt_no), '{1 FAILED,2 SUCCEEDED}', 'the number follows')
from rdq.attempt a;
select isnt(rdq.submit('q', 'h', 'x', dedupe_key => 'k'), :'id', 'the key is free');

select * from finish();
rollback;
