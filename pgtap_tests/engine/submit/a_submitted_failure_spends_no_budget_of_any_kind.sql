begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(6);

select rdq.create_queue('q', '{"max_attempts": 3, "ambiguous_attempts": 2, "ladder": [0]}');

select rdq.submit('q', 'h', 'x', error => '{"class": "AMBIGUOUS"}', max_attempts => 2) as id \gset
select is(pg_temp.status_of(:'id'), 'PENDING', 'an ambiguous one waits for its retry');
select task_id, claim_token, attempt_count from rdq.claim(array['q'], 'tester') \gset
select is(:attempt_count, 1, 'its whole budget is still there');
select is(f.status, 'PENDING', 'so a second attempt follows')
from rdq.fail(:'task_id', :'claim_token', 'E', error_class => 'TRANSIENT') f;
select from rdq.cancel(:'id');

select rdq.submit('q', 'h', 'x', error => '{"class": "AMBIGUOUS"}') as id \gset
select * from pg_temp.claim_one('q') \gset
select is(f.status, 'PENDING', 'the submitted failure is not one of the two ambiguous ones')
from rdq.fail(:'task_id', :'claim_token', 'E', error_class => 'AMBIGUOUS') f;
select * from pg_temp.claim_one('q') \gset
select is(f.dead_reason, 'AMBIGUOUS', 'a real ambiguous failure counts')
from rdq.fail(:'task_id', :'claim_token', 'E', error_class => 'AMBIGUOUS') f;

select rdq.redrive(:'id');
select * from pg_temp.claim_one('q') \gset
select is(f.status, 'PENDING', 'after a redrive there is a fresh budget')
from rdq.fail(:'task_id', :'claim_token', 'E', error_class => 'TRANSIENT') f;

select * from finish();
rollback;
