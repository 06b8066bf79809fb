begin;
\ir ../../helpers/common.psql
\ir ../../helpers/canary.psql
\ir ../../helpers/orders.psql
\ir ../../helpers/roles.psql
select plan(17);

select rdq.create_queue('other'), pg_temp.create_role('operator', '{q}');
select rdq.submit('q', 'h', 'x') as succeeded, pg_temp.work(1, null) \gset
select rdq.submit('q', 'h', 'x') as running, pg_temp.claim_one('q') \gset
select pg_temp.refuse('{}') as dead, pg_temp.refuse('{}') as archived, pg_temp.refuse('{}', 'other') as foreign,
  rdq.submit('q', 'h', 'x') as waiting, rdq.submit('q', 'h', 'x', error => '{"type": "E", "retry_after": 600}') as retrying \gset
select rdq.archive(:'archived');
select array[:'dead', :'dead', :'archived', :'foreign', :'waiting', :'retrying', :'running', :'succeeded', gen_random_uuid()] as ids \gset
create function pg_temp.answer(verb text, more text default '', ids uuid[] default :'ids') returns jsonb
language sql
return pg_temp.as_role('rdq_test_operator', format('select to_jsonb(r) - ''redrive_id'' from rdq.%s_many(%L%s) r', verb, ids, more))::jsonb;

select pg_temp.stored() as before \gset
select is(pg_temp.answer('redrive', ', dry_run => true'), '{"redriving": 1, "retried": 1, "skipped": 7,
  "skipped_why": {"repeated": 1, "unknown": 2, "archived": 1, "waiting": 1, "running": 1, "succeeded": 1}}', 'a foreign task is unknown');
select is(pg_temp.answer('purge', ', dry_run => null') -> 'purged', '2', 'a null is a dry run');
select is(pg_temp.answer('redrive', ids => '{}'), '{"redriving": 0, "retried": 0, "skipped": 0, "skipped_why": {}}', 'no ids do nothing');
select is(pg_temp.stored(), :'before', 'so far, nothing has changed');
select throws_ok('select rdq.purge_many(null)', 'RD002');
select throws_ok('select rdq.archive_many(null)', 'RD002');
select throws_ok($$select rdq.redrive_many('{null}')$$, 'RD002');
select throws_ok('select rdq.cancel_many(array_fill(gen_random_uuid(), array[1000001]))', 'RD002');

select is(pg_temp.answer('archive') -> 'archived', '1', 'archive takes the dead');
select is(pg_temp.answer('restore') -> 'restored', '2', 'restore takes the archived');
select is(pg_temp.answer('redrive') -> 'redriving', '2', 'redrive takes the dead');
select ok(d.due_at <= clock_timestamp(), 'and ends a backoff') from rdq.due d where d.task_id = :'retrying';
select is(pg_temp.answer('redrive') -> 'redriving', '0', 'a second call sends nothing twice');
select is(pg_temp.answer('cancel') -> 'cancelled', '5', 'cancel takes what waits or runs');
select rdq.archive(:'archived');
select is(pg_temp.answer('purge', ', reason => ''spam''') -> 'purged', '5', 'purge takes the dead, archived or not');
select is(array(select t.id from rdq.task t order by t.created_at), array[:'succeeded', :'foreign']::uuid[], 'and no other');
select is(sum(jsonb_array_length(a.filter -> 'task_ids')), 5::bigint, 'the audit has their ids') from rdq.audit a where a.reason = 'spam';

select * from finish();
rollback;
