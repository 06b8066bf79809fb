begin;
\ir ../../helpers/runs.psql
select plan(2);

select pg_temp.bury('k', 3), pg_temp.run('archive');
select jsonb_build_object('seen_at', clock_timestamp()) as seen \gset
select throws_like(format($$select rdq.%s; select pg_temp.run('purge', options => %L)$$, c.call, :'seen'), '% has restored dead letters %',
  c.call)
from unnest(array['restore_many(array(select id from named))', $$dlq_restore('{"lane": "k"}')$$]) c (call);

select * from finish();
rollback;
