begin;
\ir ../../helpers/common.psql
\ir ../../helpers/deaths.psql
\ir ../../helpers/roles.psql
select plan(27);

select pg_temp.die('a', 3), pg_temp.die('b', 2), pg_temp.die('a', 1, error_type => 'F');
select pg_temp.stored() as before \gset
select is(a.matched, 5::bigint, 'a dry run counts') from rdq.preview_run('archive', '{"error_type": "E"}') a;
select is(e.code, s.code, format('%s(%s, %s)', f.name, s.filter, s.options))
from (values
  ('{}', '{}', 'RD002'),
  ('{"qeue": "a"}', '{}', 'RD002'),
  ('{"queue": "none"}', '{}', 'RD001'),
  ('{"queue": "a"}', '{"dryrun": true}', 'RD002'),
  ('{"queue": "a"}', '{"seen_count": 3}', 'RD004')
) s (filter, options, code)
cross join unnest('{archive,restore}'::text[]) f (name)
cross join pg_temp.error_of(format('select rdq.start_run(%L, %L, %L)', f.name, s.filter, s.options)) e;
select is(pg_temp.stored(), :'before', 'neither that nor a refusal changes anything');

select is(array[a.done, a.matched - a.done], '{4,1}', 'a call takes at most max_tasks')
from rdq.start_run('archive', '{"error_type": "E"}', '{"reason": "why"}', max_tasks => 4) a;
select pg_temp.rows_are(
  $$ select queue, filter - 'run_id', affected, reason from rdq.audit_log where action = 'archive' order by queue $$,
  $$ values ('a', '{"error_type": "E"}', 3, 'why'), ('b', '{"error_type": "E"}', 1, 'why') $$,
  'the oldest, with a row of the audit for each queue');
select is(array[a.done, a.matched - a.done], '{2,0}', 'another run takes the rest') from rdq.start_run('archive', '{"handler": "h"}') a;

select pg_temp.rows_are(
  $$ select error_type, count, queues, first_dead_at < last_dead_at from rdq.archived_groups() $$,
  $$ values ('E', 5, '{a,b}', true), ('F', 1, '{a}', false) $$,
  'the archive is listed by cause');
select is(array_agg(g.count), '{2}', 'with a filter') from rdq.archived_groups('{"queue": "b"}') g;
select is(count(*), 1::bigint, 'also by the first digits of a fingerprint')
from rdq.archived_letters(jsonb_build_object('fingerprint', (select left(fingerprint, 6) from rdq.archived where error_type = 'F')));
select l.page from rdq.archived_letters(max_rows => 2) l order by l.dead_at limit 1 \gset
select is(
  array(select l.queue from rdq.archived_letters(max_rows => 2) l) || array(select l.queue from rdq.archived_letters(after => :'page') l),
  '{a,b,b,a,a,a}', 'and in pages, the newest first');

select pg_temp.create_role('operator', '{b}');
select a.task_id as other from rdq.archived a where a.queue = 'a' limit 1 \gset
select is(pg_temp.as_role('rdq_test_operator', s.statement), s.answer, 'an operator of one queue: ' || s.statement)
from (values
  ('select sum(count) from rdq.archived_groups()', '2'),
  ('select count(*) from rdq.archived_letters()', '2'),
  ($$ select count(*) from rdq.archived_groups('{"queue": "a"}') $$, 'RD007'),
  (format('select rdq.restore(%L)', :'other'), 'RD003'),
  ($$ select done from rdq.start_run('restore', '{"handler": "h"}') $$, '2')
) s (statement, answer);
select is(array[r.done, r.matched - r.done], '{3,1}', 'a restore goes in batches too')
from rdq.start_run('restore', '{"queue": "a"}', max_tasks => 3) r;
select is(pg_temp.as_role('rdq_test_operator', $$ select done from rdq.start_run('archive', '{"handler": "h"}') $$), '2',
  'and keeps to its queue');

set local transaction_read_only = on;
select is(array[a.groups -> 0 -> 'count', r.groups -> 0 -> 'count'], '{3,2}', 'a dry run shows the groups, also where nothing may be written')
from rdq.preview_run('archive', '{"handler": "h"}') a, rdq.preview_run('restore', '{"handler": "h"}') r;

select * from finish();
rollback;
