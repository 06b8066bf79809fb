begin;
\ir ../../helpers/common.psql
select plan(6);

select rdq.create_queue('q');
select pg_temp.write_dead('q', 2);
select pg_temp.stored() as before \gset

select is(e.code, 'RD002', s.statement)
from (values
  ($$select * from rdq.start_run('purge')$$),
  ($$select * from rdq.start_run('purge', '{"queue": null}', '{"reason": "all"}')$$),
  ($$select * from rdq.preview_run('purge')$$)
) s (statement)
cross join pg_temp.error_of(s.statement) e;
select ok(pg_temp.hint_of($$select * from rdq.start_run('purge')$$) like '%queue%', 'the hint says what to name');
select is(pg_temp.stored(), :'before', 'nothing changed');
select is(p.done, 2::bigint, 'everything can be said') from rdq.start_run('purge', '{"since": "-infinity"}') p;

select * from finish();
rollback;
