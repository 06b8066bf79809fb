begin;
\ir ../../helpers/events.psql
\ir ../../helpers/roles.psql
select plan(21);

select is((pg_temp.error_of(format('select rdq.alter_queue(''q'', %L)', '{"on_dead": ' || v.value || '}'))).code, 'RD002', v.value)
from (
  values
    ('"r"'), ('[]'), ('{}'), ('{"queue": "r"}'), ('{"queue": "r", "handler": 1}'), ('{"queue": "r", "handler": "A b"}'),
    ('{"queue": "r", "handler": "h", "url": "http://c"}'), ('{"queue": "r", "handler": "h", "console_url": "c.example"}'),
    ('{"queue": "r", "handler": "h", "console_url": "http://me:secret@c"}'),
    ('{"queue": "r", "handler": "h", "console_url": "http://c/<!channel>"}')
) v (value);
select throws_ok(
  $$ select rdq.create_queue('new', '{"on_event": {"queue": "nope", "handler": "h"}}') $$, 'RD001', 'queue "nope" does not exist',
  'the target must exist');
select lives_ok($$ select rdq.create_queue('own', '{"on_event": {"queue": "own", "handler": "h"}}') $$, 'or be the new queue');
select lives_ok($$ select rdq.set_endpoint('r', 'chat', 'env:CHAT_WEBHOOK_URL') $$, 'its URL may be in a variable');
select throws_ok($$ select rdq.set_endpoint('r', 'chat', 'env:SENTRY_DSN') $$, 'RD002', null, 'but not in any variable');

select pg_temp.create_role('admin', '{q}'), pg_temp.create_role('worker', '{q}');
select is(
  pg_temp.as_role('rdq_test_admin', $$ select rdq.alter_queue('q', '{"on_dead": {"queue": "r", "handler": "other"}}') $$), 'RD007',
  'choosing a target needs the right to submit there');
select is(
  pg_temp.as_role('rdq_test_admin', $$ select rdq.alter_queue('q', '{"on_dead": {"queue": "r", "handler": "dead"}, "jitter": 1}') $$), '',
  'keeping it does not');

select rdq.submit('q', 'h', 'x');
select pg_temp.as_role('rdq_test_worker', $$
  select rdq.fail(c.task_id, c.claim_token, 'E', error_class => 'PERMANENT') from rdq.claim('{q}', 'w') c
$$);
select is(pg_temp.told('dead'), 'dead E', 'nor does burying a task');

select rdq.grant_access('rdq_test_admin', 'producer', '{r}');
select is(
  pg_temp.as_role('rdq_test_admin', $$ select rdq.alter_queue('q', '{"on_dead": {"queue": "r", "handler": "other"}}') $$), '',
  'a producer of the target may choose it');
select is(q.on_dead, '{"queue": "r", "handler": "other"}', 'the view shows it') from rdq.queues q where q.queue = 'q';

select rdq.alter_queue('q', '{"on_dead": null}'), rdq.alter_queue('q', '{"on_dead": null}');
select is(row(q.on_dead, q.on_event ->> 'handler')::text, '(,chat)', 'null removes one setting') from rdq.queues q where q.queue = 'q';
select is(
  string_agg(concat(a.before -> 'on_dead' ->> 'handler', '>', a.after -> 'on_dead' ->> 'handler'), ' ' order by a.at),
  '>dead dead>dead dead>other other>', 'the audit has each change')
from rdq.audit a
where a.action = 'alter_queue';

select * from finish();
rollback;
