begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select no_plan();

select rdq.create_queue('open'), rdq.create_queue('secret', '{"redact": ["$.card"]}');
select pg_temp.create_role(c) from unnest('{viewer,operator,admin}'::text[]) c;
select rdq.submit(q, 'h', '{}', error => jsonb_build_object(
  'type', 'Declined', 'class', c, 'message', 'card 41111111 was declined', 'detail', '{"body": "42222222"}'::jsonb,
  'stack', E'  File "shop.py", line 3, in charge\nCause: 43333333'
))
from unnest('{open,secret}'::text[]) q, unnest('{PERMANENT,TRANSIENT}'::text[]) c;

-- The queues in which each role finds something.
create function pg_temp.found_by(query text) returns text
language sql
return (
  select string_agg(r || ':' || pg_temp.as_role('rdq_test_' || r, format(
    'select string_agg(distinct f.queue, '','' order by f.queue) from (%s) f', query
  )), ' ' order by r desc)
  from unnest('{viewer,operator,admin}'::text[]) r
);

select is(pg_temp.found_by(q), 'viewer: operator:open admin:open,secret', q)
from unnest(array[
  $$ select queue from rdq.tasks where last_message like '%4111%' $$,
  $$ select queue from rdq.dead_letters where message like '%4111%' $$,
  $$ select queue from rdq.dlq_list('{"message": "4111"}') $$,
  $$ select queue from rdq.dlq_list('{"message": "4111", "whole_in": {"secret": true}}') $$,
  $$ select queue from rdq.retry_list('{"message": "4111"}') $$,
  $$ select queue from rdq.tasks t where rdq.envelope(t.task_id)::text ~ '4111|4222|4333' $$,
  $$ select queue from rdq.queues where not rdq.errors_are_redacted(queue) $$
] || array(
  select format($$ select h ->> 'queue' as queue from rdq.search(%L, status => 'ALL'), jsonb_array_elements(hits) h $$, t)
  from unnest('{"card 4111","4222222","4333333"}'::text[]) t
)) q;
select is(
  pg_temp.found_by($$ select queue from rdq.dlq_list('{"message": "was declined"}') $$),
  'viewer:open,secret operator:open,secret admin:open,secret', 'everybody finds its words'
);
select is(
  pg_temp.found_by($$ select queue from rdq.dlq_list('{"message": "card <id> was"}') $$),
  'viewer:open,secret operator:open,secret admin:open,secret', 'and what a viewer was shown'
);
select is(
  pg_temp.found_by($$ select h ->> 'queue' as queue from rdq.search('card <id> was'), jsonb_array_elements(hits) h $$),
  'viewer:open,secret operator:secret admin:', 'also by a search'
);
select is(
  pg_temp.found_by($$ select t.queue from rdq.tasks t, rdq.history(t.task_id) h where h.stack like '%line 3, in charge%' $$),
  'viewer: operator:open,secret admin:open,secret', 'an operator sees the frames'
);

select is(
  pg_temp.as_role('rdq_test_operator', $$ select matched from rdq.start_run('archive', '{"message": "4111"}') $$), '1',
  'a run takes what its starter sees'
);
select rdq.start_run('archive', '{"queue": "secret", "message": "4111"}');
select is(
  pg_temp.as_role('rdq_test_' || c.role, format(
    $$ select string_agg(distinct (filter - 'states' - 'run_id')::text, ' ') from rdq.%s where filter ? 'message' $$,
    v
  )), c.filters, format('the filters in %s, for the %s', v, c.role)
)
from unnest('{runs,audit_log}'::text[]) v, (
  values
    ('viewer', '{"message": "[rdq:redacted]"} {"queue": "secret", "message": "[rdq:redacted]"}'),
    ('operator', '{"message": "4111"} {"queue": "secret", "message": "[rdq:redacted]"}'),
    ('admin', '{"message": "4111"} {"queue": "secret", "message": "4111"}')
) c (role, filters);
select is(
  pg_temp.found_by($$ select queue from rdq.archived_letters() where message like '%4111%' $$),
  'viewer: operator:open admin:open,secret', 'the archive'
);

select * from finish();
rollback;
