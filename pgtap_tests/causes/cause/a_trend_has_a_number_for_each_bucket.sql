begin;
\ir ../../helpers/roles.psql
\ir ../../helpers/deaths.psql
select plan(23);

select date_bin('1 day', now(), 'epoch') - interval '48 hours' as day \gset
select pg_temp.die('a', 3), pg_temp.die('b', 2, 'v2');
update rdq.death_count set last_at = :'day'::timestamptz + case queue when 'a' then interval '59 min' else '2 hours' end;
select rdq.tick();
select pg_temp.die('a', 1, null, 'F');

select is((t.first_bucket_at, t.counts), (:'day'::timestamptz, '{3,0,2,0}'::bigint[]), 'the range is widened to whole buckets')
from rdq.dead_letter_trends(
  jsonb_build_object('since', :'day'::timestamptz + '5 min', 'until', :'day'::timestamptz + '181 min')
) t;
select is((t.count, t.counts)::text, '(3,{3})', 'until is excluded')
from rdq.dead_letter_trends(
  jsonb_build_object('fingerprint', :'cause', 'since', :'day'::timestamptz, 'until', :'day'::timestamptz + '2 hours'),
  '2 hours'
) t;
select is(array_agg(t.error_type || t.growing || t.cut), '{Ftruefalse,Efalsefalse}', 'what grows comes first')
from rdq.dead_letter_trends(jsonb_build_object('since', :'day'::timestamptz), max_rows => 2) t;
select ok(t.cut, 'a cut is told') from rdq.dead_letter_trends(jsonb_build_object('since', :'day'::timestamptz), max_rows => 1) t;

select pg_temp.create_role('viewer'), pg_temp.create_role('operator', '{b}');
select is(
  pg_temp.as_role('rdq_test_viewer', format('select array_agg(count) from rdq.dead_letter_trends(%s)', c.given)), c.answer, c.given)
from (
  values
    ('', '{1}'),
    ($$ bucket => '1 day', group_by => 'queue' $$, '{4,2}'),
    ($$ bucket => '1 day', group_by => 'code_version' $$, '{1,3,2}'),
    ($$ '{"queue": "b"}', bucket => '1 day' $$, '{2}'),
    ($$ jsonb_build_object('fingerprints', array[rdq.fingerprint('h', 'E', null)]), '1 day' $$, '{5}'),
    ($$ '{"queue": "a", "handler": "h", "error_type": "E*", "error_class": "PERMANENT", "dead_reason": "PERMANENT"}',
      '1 day' $$, '{3}'),
    ($$ '{"handler": "other"}' $$, ''),
    ($$ '{"dead_reason": "VANISHED"}' $$, ''),
    ($$ '{"fingerprints": []}' $$, 'RD002'),
    ($$ '{"since": "infinity"}' $$, ''),
    ($$ '{"until": "-infinity"}' $$, ''),
    ($$ '{"since": "-infinity"}' $$, 'RD002'),
    ($$ bucket => '5 minutes' $$, 'RD002'),
    ($$ bucket => null $$, 'RD002'),
    ($$ group_by => 'lane' $$, 'RD002'),
    ($$ '{"fingerprints": ["abcd"]}' $$, 'RD002'),
    ($$ '{"queue": "none"}' $$, 'RD001')
) c (given, answer);
select is(
  pg_temp.as_role('rdq_test_operator', $$ select sum(count) from rdq.dead_letter_trends(bucket => '1 day') $$), '2',
  'a tenant counts only its own deaths of a shared cause');
select is(pg_temp.as_role('rdq_test_operator', $$ select rdq.dead_letter_trends('{"queue": "a"}') $$), 'RD007',
  'and cannot ask for others');

select * from finish();
rollback;
