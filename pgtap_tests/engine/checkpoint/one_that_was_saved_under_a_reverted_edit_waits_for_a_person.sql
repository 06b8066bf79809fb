begin isolation level read committed;
\ir ../../helpers/recovery.psql
select plan(11);

create function pg_temp.warnings() returns bigint
return (select count(*) from rdq.preview_run('redrive', '{"queue": "q"}') p where p.warnings::text ~ 'checkpoint');

select rdq.submit('q', 'h', '{"list": "a"}'::json) as id \gset
select rdq.save_checkpoint(task_id, claim_token, '10') from rdq.claim('{q}', 'w');
select rdq.fail(task_id, claim_token, 'Down', error_class => 'TRANSIENT') from rdq.lease;
savepoint dead;
select run_id as run from rdq.start_run('redrive', '{"queue": "q"}',
  '{"patch": {"list": "b"}, "keep_checkpoint": true}') \gset
select claim_token as token from rdq.claim('{q}', 'w') \gset
savepoint running;

select rdq.fail(:'id', :'token', 'Down', error_class => 'TRANSIENT');
select is(summary, '1 task was taken back', 'a checkpoint from before the edit fits') from rdq.revert_run(:'run');
select is(pg_temp.live('10 minutes', 2), 1, 'so recovery sends its letter');

rollback to running;
select rdq.save_checkpoint(:'id', :'token', '60');
select rdq.fail(:'id', :'token', 'Down', error_class => 'TRANSIENT');
select matches(summary, '1 has a checkpoint', 'the revert warns of a later one') from rdq.revert_run(:'run');
select is(checkpoint, '60', 'and keeps it') from rdq.checkpoint(:'id');
select is(pg_temp.warnings(), 1::bigint, 'the next preview warns too');
select is(pg_temp.live('10 minutes', 2), 0, 'recovery leaves the letter');
select ok(bool_or(w::text ~ 'checkpoint'), 'and rdq.why says so') from rdq.why(:'id') w;
select rdq._receive(rdq._take_out(array[:'id'::uuid]));
select is(pg_temp.warnings(), 1::bigint, 'the doubt moves with the task');
select lives_ok(format('select rdq.set_checkpoint(%L, ''60'')', :'id'), 'a person confirms the checkpoint');
select is(pg_temp.warnings(), 0::bigint, 'which ends the warning');

rollback to dead;
select run_id as run from rdq.start_run('redrive', '{"queue": "q"}',
  '{"to_handler": "other", "keep_checkpoint": true}') \gset
select rdq.save_checkpoint(task_id, claim_token, '60') from rdq.claim('{q}', 'w');
select rdq.snooze(task_id, claim_token, '1 hour') from rdq.lease;
select matches(summary, '1 has a checkpoint', 'that of another handler is doubted too') from rdq.revert_run(:'run');

select * from finish();
rollback;
