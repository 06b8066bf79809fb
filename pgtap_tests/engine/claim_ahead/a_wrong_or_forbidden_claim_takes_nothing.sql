begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/roles.psql
select plan(20);

select pg_temp.put('_', 3), pg_temp.put('_', 2, 'r');
select pg_temp.create_role('worker', '{r}'), pg_temp.create_role('operator');
select pg_temp.stored() as before \gset

select is((pg_temp.error_of('select rdq.claim_ahead' || arguments)).code, code, arguments)
from (
  values
    ($$('{}', 'w', 1)$$, 'RD002'),
    ($$('{q,unknown}', 'w', 1)$$, 'RD001'),
    ($$('{q}', null, 1)$$, 'RD002'),
    ($$('{q}', '', 1)$$, 'RD002'),
    ($$('{q}', repeat('w', 241), 1)$$, 'RD002'),
    ($$('{q}', 'w', null)$$, 'RD002'),
    ($$('{q}', 'w', 0)$$, 'RD002'),
    ($$('{q}', 'w', 10001)$$, 'RD002'),
    ($$('{q}', 'w', 1, lease => '0')$$, 'RD002'),
    ($$('{q}', 'w', 1, lease => '31 days')$$, 'RD002'),
    ($$('{q}', 'w', 1, code_version => repeat('v', 241))$$, 'RD002'),
    ($$('{q}', 'w', 1, max_bytes => 0)$$, 'RD002'),
    ($$('{q}', 'w', 1, not_after => now() - interval '1 second')$$, 'RD009')
) v (arguments, code);

select is(pg_temp.as_role('rdq_test_operator', $$ select rdq.claim_ahead('{q}', 'w', 9) $$), '42501', 'only a worker may call it');
select is(pg_temp.as_role('rdq_test_worker', format('select rdq.claim_ahead(%L, ''w'', 9)', queues)), 'RD007', 'not in ' || queues)
from (values ('{q}'), ('{r,q}'), ('{unknown}')) v (queues);
select is(pg_temp.stored(), :'before', 'nothing was claimed');

select is(
  pg_temp.as_role('rdq_test_worker', $$ select string_agg(queue, ' ') from rdq.claim_ahead(null, 'w', 9) $$), 'r r',
  'null means the queues of the worker'
);
select is(count(*), 3::bigint, 'the largest claim is allowed, and one that is in time')
from rdq.claim_ahead('{q}', 'w', 10000, not_after => now() + '1 hour');

select * from finish();
rollback;
