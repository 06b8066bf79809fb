begin;
\ir ../../helpers/common.psql
select plan(8);

select rdq.create_queue('q');
select pg_temp.write_dead('q', 3);
select pg_temp.stored() as before \gset
select is(e.code, 'RD002', format('must not be: %s: %s', s.given, e.message))
from (values
  ('{"spread": "-1 second"}'), ('{"spread": "2 years"}'), ('{"per_second": 0}'), ('{"per_second": -1}'),
  ('{"per_second": "NaN"}'), ('{"per_second": "infinity"}'), ('{"spread": "1 hour", "per_second": 1}')
) s (given)
cross join pg_temp.error_of(format($$select rdq.start_run('redrive', '{"queue": "q"}', %L)$$, s.given)) e;
select is(pg_temp.stored(), :'before', 'nothing changed');

select * from finish();
rollback;
