begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/roles.psql
\ir ../../helpers/retrying.psql
select plan(13);

select pg_temp.write_waiting('q', 2, 'Down'), pg_temp.write_waiting('r', 3, 'Down');
select pg_temp.create_role('viewer', '{q}'), pg_temp.create_role('operator', '{q}');
select min(d.task_id::text) filter (where d.queue = 'q') as ours, min(d.task_id::text) filter (where d.queue = 'r') as theirs from rdq.due d \gset

select is(pg_temp.as_role('rdq_test_' || c.role, c.statement), c.answer, c.role || ': ' || c.statement)
from (
  values
    ('viewer', 'select sum(count) from rdq.retry_groups()', '2'),
    ('viewer', 'select count(*) from rdq.retry_list()', '2'),
    ('viewer', 'select sum(retrying) from rdq.queue_stats', '2'),
    ('viewer', 'select sum(retrying) from rdq.queue_overview()', '2'),
    ('viewer', $$select retrying from rdq._visible_activity('r')$$, ''),
    ('viewer', $$select rdq.retry_groups('{"queue": "r"}')$$, 'RD007'),
    ('viewer', format('select count(*) from rdq.attempt_limit(%L)', :'ours'), '1'),
    ('viewer', format('select count(*) from rdq.attempt_limit(%L)', :'theirs'), '0'),
    ('viewer', format('select rdq.retry_now(%L)', :'ours'), '42501'),
    ('operator', format('select rdq.retry_now(%L)', :'theirs'), 'RD003'),
    ('operator', $$select rdq.start_run('redrive', '{"queue": "r"}')$$, 'RD007')
) c (role, statement, answer);

select rdq.grant_access('rdq_test_operator', 'viewer');
select is(pg_temp.as_role('rdq_test_operator', $$select done from rdq.start_run('redrive', '{"handler": "h"}')$$), '2',
  'a filter without a queue takes those that the caller may operate');
select is(count(*), 3::bigint, 'and no other') from rdq.due d where d.queue = 'r' and d.due_at > clock_timestamp();

select * from finish();
rollback;
