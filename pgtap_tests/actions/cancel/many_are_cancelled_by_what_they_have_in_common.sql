begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(25);

select rdq.create_queue('a');
select rdq.create_queue('b');
select rdq.submit_many('a', '[{"handler": "h", "payload": "x"}, {"handler": "h", "payload": "x"}, {"handler": "g", "payload": "x"}]');
select rdq.submit('a', 'h', 'x', dedupe_key => 'k') as keyed \gset
select * from pg_temp.claim_one('a') \gset
select rdq.submit('b', 'h', 'x') as other \gset
select rdq.submit('b', 'h', 'x', error => '{"class": "PERMANENT"}') as dead \gset

-- What is too little, or can never match.
select throws_ok($$ select rdq.start_run('cancel') $$, 'RD002', 'the filter is empty', 'an empty filter');
select throws_ok($$ select rdq.start_run('cancel', '{"queue": "a", "states": ["succeeded"]}') $$, 'RD002',
  'states is not valid for a cancel: ["succeeded"]', 'what has ended');
select throws_ok($$ select rdq.start_run('cancel', '{"queue": "a", "handler": "No"}') $$, 'RD002', null, 'a handler that nothing has');
select throws_ok($$ select rdq.start_run('cancel', '{"queue": "none"}') $$, 'RD001', null, 'an unknown queue');
select throws_ok($$ select rdq.start_run('cancel', '{"queue": "a"}', max_tasks => 0) $$, 'RD002', 'max_tasks is 0', 'no tasks');
select throws_ok($$ select rdq.start_run('cancel', '{"queue": "a"}', max_tasks => 10001) $$, 'RD002', 'max_tasks is 10001',
  'too many at once');

select pg_temp.stored() as before \gset
select is(c.matched, 4::bigint, 'a dry run counts') from rdq.preview_run('cancel', '{"queue": "a"}') c;
select is(c.matched, 3::bigint, 'of one handler') from rdq.preview_run('cancel', '{"queue": "a", "handler": "h"}') c;
select is(c.matched, 3::bigint, 'in one state') from rdq.preview_run('cancel', '{"queue": "a", "states": ["waiting", "retrying"]}') c;
select is(c.matched, 1::bigint, 'in the other') from rdq.preview_run('cancel', '{"queue": "a", "states": "running"}') c;
select is(c.matched, 5::bigint, 'of all queues, but nothing dead') from rdq.preview_run('cancel', '{"since": "-infinity"}') c;
select is(c.matched, 0::bigint, 'none that is younger') from rdq.preview_run('cancel', jsonb_build_object('since', clock_timestamp())) c;
select is(c.matched, 5::bigint, 'all that are older') from rdq.preview_run('cancel', jsonb_build_object('until', clock_timestamp())) c;
select is(pg_temp.stored(), :'before', 'and changes nothing');

set local rdq.actor = 'ada';
select is((c.done, c.matched - c.done)::text, '(2,2)', 'a batch')
from rdq.start_run('cancel', '{"queue": "a"}', '{"reason": "a mistake"}', max_tasks => 2) c;
select is(rdq.advance_run(r.run_id, 2), 2::bigint, 'the rest') from rdq.runs r;
select is((c.done, c.matched - c.done)::text, '(0,0)', 'none is left') from rdq.start_run('cancel', '{"queue": "a"}', max_tasks => 2) c;
select pg_temp.rows_are(
  $$ select dead_reason, count(*) from rdq.dead_letters where queue = 'a' group by 1 $$,
  $$ values ('CANCELLED', 4::bigint) $$, 'they are dead letters');
select is(rdq.complete(:'task_id', :'claim_token'), false, 'a report of what was held is stale');
select is(a.outcome || ': ' || a.message, 'RELEASED: cancelled by ada: a mistake', 'its attempt says why')
from rdq.history(:'task_id') a;
select isnt(rdq.submit('a', 'h', 'x', dedupe_key => 'k'), :'keyed', 'its dedupe key is free');
select is(pg_temp.status_of(:'other'), 'PENDING', 'the other queue is not touched');

-- A row of the audit for each queue, and for each state that a step took.
select is((c.done, c.matched - c.done)::text, '(2,0)', 'of all queues')
from rdq.start_run('cancel', '{"since": "-infinity", "handler": "h"}') c;
select pg_temp.rows_are(
  $$ select actor, queue, affected, reason, filter - 'since' - 'run_id' from rdq.audit_log where action = 'cancel_where' order by id $$,
  $$ values ('ada', 'a', 2::bigint, 'a mistake', '{"queue": "a"}'::jsonb), ('ada', 'a', 1, 'a mistake', '{"queue": "a"}'),
    ('ada', 'a', 1, 'a mistake', '{"queue": "a"}'),
    ('ada', 'a', 1, null, '{"handler": "h"}'), ('ada', 'b', 1, null, '{"handler": "h"}') $$,
  'the audit says who, where, how many and why');
select is(pg_temp.status_of(:'dead'), 'DEAD', 'what was dead stays so');

select * from finish();
rollback;
