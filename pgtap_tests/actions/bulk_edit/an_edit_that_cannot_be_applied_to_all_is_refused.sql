begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
\ir ../../helpers/orders.psql
\ir ../../helpers/roles.psql
select plan(11);

select rdq.alter_queue('q', '{"max_payload_bytes": 1024}');
select pg_temp.refuse('{"n": 1}') as a, pg_temp.refuse('[]') as b \gset
create function pg_temp.refusal(ids uuid[], edit text) returns text
language sql
return (pg_temp.error_of(format($$select rdq.start_run('redrive', task_ids => %L, %s)$$, ids, edit))).message;

select alike(pg_temp.refusal(pg_temp.failed(), $$options => '{"patch": {"n": 2}}'$$), '%1 of these tasks is not a JSON object%');
select alike(pg_temp.refusal(array[:'a'::uuid], $$options => '{"patch": 2}'$$), 'patch is not a JSON object%');
select alike(pg_temp.refusal(array[:'a'::uuid], $$options => jsonb_build_object('patch', jsonb_build_object('m', repeat('x', 1010)))$$),
  '%larger than max_payload_bytes%');
select alike(pg_temp.refusal(array[:'a'::uuid], $$payloads => array['["[rdq:redacted]"]'::jsonb]$$), '%lose a hidden value%');
select alike(pg_temp.refusal(pg_temp.failed(), $$payloads => '{1}'$$), '2 ids and 1 edits%');
select alike(pg_temp.refusal(array[:'a'::uuid, :'a'], $$payloads => '{1,2}'$$), '%exactly one%');
select rdq.start_run('redrive', task_ids => array[:'b', gen_random_uuid(), :'a'], payloads => '{1,2,3}');
select is(rdq.payload_text(:'b') || rdq.payload_text(:'a'), '13', 'each id gets its own payload');
select rdq.submit('q', 'h', '{"n":2}'::json, error => '{"class": "PERMANENT"}') as right \gset
select rdq.start_run('redrive', options => '{"patch": {"n": 2}}', task_ids => array[:'right'::uuid]);
select is(count(*), 0::bigint, 'a payload that was right keeps its idempotency key') from rdq.edited e where e.task_id = :'right';

select rdq.alter_queue('q', '{"redact": ["$.card"]}'), pg_temp.create_role('operator');
select pg_temp.refuse('{"n": 1, "card": 7}') as a, pg_temp.refuse('{"n": 2}') \gset
select alike(r.warnings::text, '%replaces 2 or more different values of $.n%')
from rdq.preview_run('redrive', '{"queue": "q"}', '{"patch": {"n": 3}}') r;
select is(pg_temp.as_role('rdq_test_operator', format($$select rdq.start_run('redrive', task_ids => '{%s}', payloads => '{1}')$$, :'a')),
  'RD002', 'no hidden value is dropped');
select pg_temp.as_role('rdq_test_operator',
  format($$select rdq.start_run('redrive', task_ids => '{%s}', patches => array['{"n": 5}'::jsonb])$$, :'a'));
select is(rdq.payload_text(:'a'), '{"n": 5, "card": 7}', 'but each task can have its own patch');

select * from finish();
rollback;
