begin;
\ir ../../helpers/common.psql
\ir ../../helpers/deaths.psql
\ir ../../helpers/roles.psql
select plan(21);

select pg_temp.die('a', 3), pg_temp.die('b', 2), pg_temp.die('a', 1, error_type => 'F');
select pg_temp.stored() as before \gset
select is(array[a.archived, a.remaining], '{0,5}', 'a dry run counts') from rdq.dlq_archive('{"error_type": "E"}', '{"dry_run": true}') a;
select is(e.code, s.code, format('%s(%s, %s)', f.name, s.filter, s.options))
from (values
  ('{}', '{}', 'RD002'),
  ('{"qeue": "a"}', '{}', 'RD002'),
  ('{"queue": "none"}', '{}', 'RD001'),
  ('{"queue": "a"}', '{"dryrun": true}', 'RD002'),
  ('{"queue": "a"}', '{"max_tasks": 10001}', 'RD002'),
  ('{"queue": "a"}', '{"seen_count": 3}', 'RD004')
) s (filter, options, code)
cross join unnest('{dlq_archive,dlq_restore}'::text[]) f (name)
cross join pg_temp.error_of(format('select rdq.%s(%L, %L)', f.name, s.filter, s.options)) e;
select rdq.dlq_archive('{"queue": "a"}', '{"dry_run": null}');
select is(pg_temp.stored(), :'before', 'neither that nor a refusal changes anything');

select is(array[a.archived, a.remaining], '{4,1}', 'a call takes at most max_tasks')
from rdq.dlq_archive('{"error_type": "E"}', '{"max_tasks": 4, "reason": "why"}') a;
select pg_temp.rows_are(
  $$ select queue, filter, affected, reason from rdq.audit_log where action = 'archive' order by queue $$,
  $$ values ('a', '{"error_type": "E"}', 3, 'why'), ('b', '{"error_type": "E"}', 1, 'why') $$,
  'the oldest, with a row of the audit for each queue');
select is(array[a.archived, a.remaining], '{2,0}', 'the next call goes on') from rdq.dlq_archive('{"handler": "h"}') a;

select pg_temp.create_role('operator', '{b}');
select is(pg_temp.as_role('rdq_test_operator', s.statement), s.answer, 'an operator of one queue: ' || s.statement)
from (values
  ($$ select restored from rdq.dlq_restore('{"handler": "h"}') $$, '2')
) s (statement, answer);
select is(array[r.restored, r.remaining], '{3,1}', 'a restore goes in batches too') from rdq.dlq_restore('{"queue": "a"}', '{"max_tasks": 3}') r;
select is(pg_temp.as_role('rdq_test_operator', $$ select archived from rdq.dlq_archive('{"handler": "h"}') $$), '2', 'and keeps to its queue');

set local transaction_read_only = on;
select is(array[a.groups -> 0 -> 'count', r.groups -> 0 -> 'count'], '{3,2}', 'a dry run shows the groups, also where nothing may be written')
from rdq.dlq_archive('{"handler": "h"}', '{"dry_run": true}') a, rdq.dlq_restore('{"handler": "h"}', '{"dry_run": true}') r;

select * from finish();
rollback;
