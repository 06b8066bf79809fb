begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
\ir ../../helpers/orders.psql
\ir ../../helpers/roles.psql
select plan(13);

select rdq.alter_queue('q', '{"redact": ["$.card"]}'), pg_temp.create_role('operator');
select pg_temp.refuse('{"currency": "NOR", "card": "secret"}') from generate_series(1, 50);
select rdq.submit('q', 'charge', '{"currency": "NOR"}'::json, error => '{"type": "E", "retry_after": 600}');
select run_id as id, left_out from rdq.start_run('redrive', options => '{"patch": {"currency": "NKR"}}', task_ids => pg_temp.failed()) \gset
select is(:'left_out'::jsonb, '{"retrying": 1}', 'a retry without the patch would be in vain');
select pg_temp.work(1, null), pg_temp.work(4, 'E'), pg_temp.work(4, 'E', 'PERMANENT');
select * from pg_temp.claim_one('q') \gset
select is(pg_temp.currencies(), '{"NKR": 10, "NOR": 41}', 'only what is sent is patched');
select is(count(*), 8::bigint, 'the failures name their redrive') from rdq.failures f where f.redrive_id = :'id';
select is(pg_temp.as_role('rdq_test_operator', format('select to_jsonb(r) - ''summary'' from rdq.revert_run(%L) r', :'id'))::jsonb,
  '{"reverted": 8, "skipped": 2, "skipped_why": {"running": 1, "succeeded": 1}}', 'a revert accounts for all ten');
select ok('revert' = any (s.controls), 'it is offered again while one runs') from rdq.run_status(:'id') s;
select rdq.fail(:'task_id', :'claim_token', 'E', error_class => 'PERMANENT');
select ok('revert' = any (s.controls), 'and when that has died with its patch') from rdq.run_status(:'id') s;
select is(r.skipped_why, '{"reverted": 8, "succeeded": 1}', 'a second takes the one that ran') from rdq.revert_run(:'id') r;
select is(s.controls, '{send_again}', 'and leaves nothing to revert') from rdq.run_status(:'id') s;
select is(count(*), 49::bigint, 'they are dead as before, with their hidden values')
from rdq.failures f join rdq.payloads p using (task_id)
where f.dead_reason = 'PERMANENT' and p.payload = '{"currency": "NOR", "card": "secret"}';
select is(count(*), 1::bigint, 'and their old idempotency keys') from rdq.edited;
select is(pg_temp.as_role('rdq_test_operator', $$select count(*) from rdq.audit_log
  where position('secret' in decode(before ->> 'payload', 'base64') || decode(after ->> 'payload', 'base64')) > 0$$), '0', 'the audit hides those');

set rdq.actor = 'ada';
select run_id as id from rdq.start_run('redrive', '{"queue": "q"}', '{"patch": {"currency": "NOK"}}') \gset
set rdq.actor = 'a runner';
select pg_temp.work(100, null), pg_temp.ticked(:'id') from generate_series(1, 4);
select is(pg_temp.currencies(), '{"NKR": 1, "NOK": 49, "NOR": 1}', 'the right patch reaches all');
select is(count(*), 49::bigint, 'in the name of the operator') from rdq.audit a where a.action = 'redrive' and a.actor = 'ada';

select * from finish();
rollback;
