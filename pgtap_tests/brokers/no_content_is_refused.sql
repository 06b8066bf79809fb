begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(12);

select rdq.alter_queue('billing', '{"max_payload_bytes": 10}');
create temporary table odd as
select pg_temp.letter(k.key || v.ordinality, jsonb_build_object(k.key, v.value)) as letter
from unnest('{consumer,likeness,marker,failed_at,destination,content_type,summary,error}'::text[]) k (key)
cross join jsonb_array_elements(jsonb_build_array(
  null, true, -1, 0, 1e-30, 1e300, '', 'NaN', 'A Queue!/x', '---', '[]'::jsonb, '[{"a": 1}]'::jsonb, repeat(chr(1), 20000),
  pg_temp.id('x') || '/99999999999', repeat('g', 36) || '/1',
  '{"rdq.event": "dead", "n": 1, "o": {}, "z": null, "late_failure_of": "me"}'::jsonb,
  '{"type": {}, "message": 1, "stack": [], "class": "ODD", "cause": 5, "detail": "x", "at": "never", "retry_after": "x"}'::jsonb,
  jsonb_build_object('type', repeat('t', 9999), 'message', repeat('m', 99999), 'detail', repeat('d', 99999)),
  (select jsonb_object_agg(n || repeat(chr(1), 200), repeat(chr(1), 2000)) from generate_series(1, 20) n)
)) with ordinality v;
select is(pg_temp.take(array_agg(letter), decode('00ff00', 'hex')), string_agg('new DEAD', ', '), 'whatever a field holds') from odd;
select lives_ok($$ select rdq._check_task(jsonb_populate_record(null::rdq._submission, to_jsonb(rdq._task(t.id))), null, null, 10) from rdq.task t $$, 'the task could have been submitted');
select is_empty($$ select from rdq.task where headers ? 'late_failure_of' $$, 'a summary cannot claim a late failure');
select is(t.handler, 'a-queue-x', 'a consumer gets a valid name') from rdq.task t where t.id = pg_temp.id('consumer9');
select is(t.handler, 'billing', 'or that of the source') from rdq.task t where t.id = pg_temp.id('consumer10');
select is(pg_temp.take('large', '{}', repeat('x', 10000000)::bytea), 'new DEAD', 'max_payload_bytes does not apply');
select is(t.outcome, 'new', 'an id is enough') from rdq.take_in('billing', jsonb_build_array(jsonb_build_object('id', pg_temp.id('bare'))), '{null}', '{null}') t;

select throws_ok($$ select rdq.take_in('billing', '[{}]', '{x}', '{x}') $$, 'RD002', 'letters[0] has no UUID as its id', 'the intake must give one');
select throws_ok($$ select rdq.take_in('billing', '[]', '{x}', '{}') $$, 'RD002', null, 'and arrays of one length');
select throws_ok($$ select rdq.take_in('nowhere', '[]', '{}', '{}') $$, 'RD001', null, 'to a queue');
select rdq.create_queue('plain');
select throws_ok($$ select rdq.take_in('plain', '[]', '{}', '{}') $$, 'RD004', null, 'that is a source');
select throws_ok($$ select rdq.source_seen('plain', 'kafka', true, '-1 second', '0') $$, 'RD002', null, 'with a window');

select * from finish();
rollback;
