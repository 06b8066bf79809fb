begin;
\ir ../../helpers/runs.psql
\ir ../../helpers/roles.psql
select plan(2);

select pg_temp.create_role('viewer'), rdq.submit('q', 'h', '{"n": 1}'::json, error => '{"class": "PERMANENT"}');
select throws_like($$select pg_temp.run('purge', '{"queue": "q", "where": "curency=(absent)"}')$$, '%no task has the field%',
  'a misspelt field does not purge all');
select pg_temp.run(v.verb, '{"queue": "q", "where": "n=1"}') from unnest('{redrive,purge}'::text[]) v (verb);
select is(pg_temp.as_role('rdq_test_viewer', $$select string_agg(r.filter ->> 'where', '') from rdq.runs r$$),
  '[rdq:redacted][rdq:redacted]', 'the view hides a condition on payloads');

select * from finish();
rollback;
