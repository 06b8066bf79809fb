-- A dry run shows a hundred groups. Its number and its warnings cover all that match.
begin;
\ir ../../helpers/common.psql
select plan(4);

select rdq.create_queue('q');
select count(rdq.submit('q', 'h' || greatest(n, 2), 'x', error => '{"class": "PERMANENT"}')) from generate_series(1, 110) n;
select matched, groups, warnings from rdq.preview_run('redrive', '{"queue": "q"}') \gset

select is(:matched, 110, 'all match');
select is(jsonb_array_length(:'groups'), 100, 'a hundred groups are shown');
select alike((:'warnings'::text[])[1], '110 failed as PERMANENT%', 'the warning counts all');
select results_eq(
  $$ select count, round(share * 110) from rdq.dlq_groups(max_rows => 1) $$, $$ values (2::bigint, 2::double precision) $$,
  'a share is of all matches too');

select * from finish();
rollback;
