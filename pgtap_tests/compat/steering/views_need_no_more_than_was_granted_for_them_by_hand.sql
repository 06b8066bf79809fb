begin;
\ir ../../helpers/roles.psql
select plan(3);

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'x', error => '{"type": "E", "class": "PERMANENT"}');
select rdq.start_run('redrive', '{"queue": "q"}'), rdq.start_run('purge', '{"queue": "q"}');

-- What these views needed when they were released.
select pg_temp.create_role('viewer');
revoke execute on all functions in schema rdq from rdq_test_viewer;
grant execute on function rdq._may_see_redrive, rdq._queue_patterns, rdq._shown_filter, rdq._held_up_by, rdq._payload_fields to rdq_test_viewer;

select is(pg_temp.as_role('rdq_test_viewer', format('select count(v.*) > 0 from rdq.%I v', n.name)), 'true', n.name)
from unnest('{redrives,purges,audit_log}'::text[]) n (name);

select * from finish();
rollback;
