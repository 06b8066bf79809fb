begin;
select plan(5);
\ir ../../helpers/common.psql

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'x');
select task_id, claim_token from pg_temp.claim_one('q') \gset
select rdq.submit('q', 'h', 'y');
select pg_temp.stored() as before \gset

select is((pg_temp.error_of(format('select from rdq.exchange(%s, ''{q}'', ''tester'')', r.report))).code, 'RD002', r.what)
from (values
  (format('array[%L]::uuid[], ''{}'', null', :'task_id'), 'a task without its token'),
  (format('null, array[%L]::uuid[], null', :'claim_token'), 'a token without its task'),
  (format('array[%L]::uuid[], array[%L]::uuid[], ''{}''', :'task_id', :'claim_token'), 'too few failures'),
  (format('array[%L]::uuid[], array[%L]::uuid[], array[%L]::jsonb[]', :'task_id', :'claim_token', '{"class": "BAD"}'),
    'a class that does not exist')
) r (report, what);
select is(pg_temp.stored(), :'before', 'nothing was reported or claimed');

select * from finish();
rollback;
