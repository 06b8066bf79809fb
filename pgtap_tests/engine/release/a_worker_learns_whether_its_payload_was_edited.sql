begin;
\ir ../../helpers/common.psql
select plan(5);

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'first');
select * from pg_temp.claim_one('q') \gset
select is(rdq.is_edited(:'task_id', :'claim_token'), false, 'not as it was submitted');
select is(rdq.is_edited(:'task_id', gen_random_uuid()), null, 'only its holder is told');

select rdq.fail(:'task_id', :'claim_token', 'E', error_class => 'PERMANENT');
select rdq.redrive(:'task_id');
select * from pg_temp.claim_one('q') \gset
select is(rdq.is_edited(:'task_id', :'claim_token'), false, 'not by a plain redrive');

select rdq.fail(:'task_id', :'claim_token', 'E', error_class => 'PERMANENT');
select rdq.redrive(:'task_id', 'second');
select * from pg_temp.claim_one('q') \gset
select is(rdq.is_edited(:'task_id', :'claim_token'), true, 'but by one with another payload');

select rdq.fail(:'task_id', :'claim_token', 'E', error_class => 'PERMANENT');
select rdq.redrive(:'task_id', 'first');
select * from pg_temp.claim_one('q') \gset
select is(rdq.is_edited(:'task_id', :'claim_token'), false, 'until it has its first payload again');

select * from finish();
rollback;
