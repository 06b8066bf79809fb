begin;
\ir ../../helpers/runs.psql
select plan(3);

select pg_temp.bury('k', 3);
select rdq.start_run('archive', task_ids => array(select n.id from named n));
select pg_temp.bury('j', 3);
select jsonb_build_object('seen_at', p.seen_at, 'seen_count', p.matched) as seen from rdq.preview_run('purge', '{"queue": "q"}') p \gset
select rdq.start_run('archive', task_ids => array(select n.id from named n where n.lane = 'j'));

create function pg_temp.refusal_after(statement text, seen jsonb default :'seen') returns text
language sql
return (pg_temp.error_of(format($$select %s; select pg_temp.run('purge', options => %L)$$, statement, seen))).message;

select is(array_agg(distinct regexp_replace(pg_temp.refusal_after(s.statement), ', .* has', ', somebody has')),
  array['since you looked, somebody has restored dead letters of queue "q"; nothing was changed'], 'the count is the same, and the letters are not')
from unnest(array[
  $$rdq.restore(n.id)
  from named n where n.lane = 'k'$$, $$rdq.start_run('restore', task_ids => array(select n.id from named n where n.lane = 'k'))$$,
  $$rdq.start_run('restore', '{"lane": "k"}')$$
]) s (statement);
select is(count(*), 6::bigint, 'so all are kept') from named;

select pg_temp.run('restore');
select pg_temp.run('redrive', options => '{"slow_start": false}') as id \gset
select pg_temp.bury('n', 6);
select jsonb_build_object('seen_at', p.seen_at, 'seen_count', p.matched) as seen from rdq.preview_run('purge', '{"queue": "q"}') p \gset
select alike(pg_temp.refusal_after(format('rdq.revert_run(%L)', :'id'), :'seen'), '% has put back dead letters %', 'a revert adds letters too');

select * from finish();
rollback;
