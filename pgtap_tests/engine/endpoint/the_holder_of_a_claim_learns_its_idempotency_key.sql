begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(6);

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'first') as id \gset
select claim_token as token from pg_temp.claim_one('q') \gset
select results_eq(
  format('select * from rdq.redelivery(%L, %L)', :'id', :'token'), format('values (%L::uuid, false)', :'id'),
  'the key of a new task is its id');
select is_empty(format('select * from rdq.redelivery(%L, gen_random_uuid())', :'id'), 'another token gets no row');
select pg_temp.create_role('worker', '{other}');
select is(
  pg_temp.as_role('rdq_test_worker', format('select count(*) from rdq.redelivery(%L, %L)', :'id', :'token')), '0',
  'nor does a worker of another queue');

select rdq.fail(:'id', :'token', 'Bad', error_class => 'PERMANENT');
select rdq.redrive(:'id', headers => '{"a": "b"}');
select claim_token as token from pg_temp.claim_one('q') \gset
select is(r.idempotency_key, :'id', 'new headers keep the key') from rdq.redelivery(:'id', :'token') r;

select rdq.fail(:'id', :'token', 'Bad', error_class => 'PERMANENT');
select rdq.redrive(:'id', 'second'::text);
select claim_token as token from pg_temp.claim_one('q') \gset
select isnt(r.idempotency_key, :'id', 'a new payload gets a new key') from rdq.redelivery(:'id', :'token') r;

select rdq.complete(:'id', :'token');
select rdq.purge(:'id');
select is_empty('select * from rdq.edited', 'the key is purged with its task');

select * from finish();
rollback;
