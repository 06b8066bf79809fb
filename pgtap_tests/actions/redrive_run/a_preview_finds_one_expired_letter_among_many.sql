begin;
\ir ../../helpers/runs.psql
select plan(4);

\set refused 'error => ''{"class": "PERMANENT"}'''
select rdq.submit('q', 'h', 'early', :refused) from generate_series(1, 30);
select rdq.submit('q', 'h', 'middle', :refused) as middle \gset
select rdq.submit('q', 'h', 'late', :refused) from generate_series(1, 30);
select pg_temp.pass('3 days');

create function pg_temp.previewed() returns text
language sql
return (
  select concat_ws(' ', matched, left_out, groups #> '{0,count}', left(warnings[cardinality(warnings)], 22))
  from rdq.preview_run('redrive', '{"queue": "q"}')
);

select is(pg_temp.previewed(), '61 {} 61 61 failed as PERMANENT', 'without a deadline');
update rdq.task set give_up_at = now() + '1 day' where id = :'middle';
select is(pg_temp.previewed(), '61 {} 61 61 failed as PERMANENT', 'with one that has not passed');
update rdq.task set give_up_at = now() - interval '1 day' where id = :'middle';
select is(pg_temp.previewed(), '60 {"expired": 1} 60 60 failed as PERMANENT', 'with one that has');
update rdq.task set give_up_at = null where id = :'middle';
update rdq.attempt set life_deadline = now() - interval '1 day' where task_id = :'middle';
select is(pg_temp.previewed(), '60 {"expired": 1} 60 60 failed as PERMANENT', 'with the expiry of a submitted failure');

select * from finish();
rollback;
