begin;
\ir ../../helpers/withdraw.psql
select plan(16);

select rdq.alter_queue('q', '{"recover": false}');
select rdq.submit('q', 'h', 'later', run_at => now() + '3 days', dedupe_key => 'k') as id \gset
select pg_temp.remind('other', 'l'), rdq.submit('q', 'h', 'keyless'), rdq.submit('r', 'h', 'elsewhere', dedupe_key => 'k');
select rdq.submit('q', 'h', 'joined', run_at => now() + '4 days', dedupe_key => 'k');
savepoint waiting;

select is(pg_temp.withdraw(), '(1,0)', 'a scheduled task is taken, with the change that has joined it');
select bag_eq('select name from named', '{other,keyless,elsewhere}'::text[], 'other keys and queues keep theirs, and there is no event');
select is((select count(*) from rdq.dead) + (select count(*) from rdq.death_count) + (select count(*) from rdq.outcome), 0::bigint, 'nothing has died');
select pg_temp.rows_are(
  $$ select queue, task_id, filter, affected, before, after from rdq.audit where action = 'withdraw' $$,
  format($$ values ('q', %L::uuid, '{"dedupe_key": "k"}'::jsonb, 1::bigint, '{"handler": "h", "status": "PENDING", "redrive_count": 0}'::jsonb, null::jsonb) $$, :'id'),
  'the audit has the deletion'
);
select pg_temp.stored() as before \gset
select is(pg_temp.withdraw(), '(0,0)', 'a repeat finds nothing');
select is(pg_temp.stored(), :'before', 'and changes nothing');

select is((rdq.hand_over('q', 'h', 'again', dedupe_key => 'k', task_id => :'id')).outcome, 'new', 'its key and its id are free');
select is(pg_temp.remind('joins'), :'id', 'and the task that has them now is not withdrawn');
select is(pg_temp.started(), 'again keyless other', 'it runs');
select is(pg_temp.withdraw(), '(0,0)', 'after its success there is nothing to take');
select is(pg_temp.status_of(:'id'), 'SUCCEEDED', 'and it is kept');

rollback to waiting;
select rdq.pause_queue('q');
select is(pg_temp.withdraw(), '(1,0)', 'a paused queue gives its task back');

rollback to waiting;
select rdq.submit('q', 'h', 'late', give_up_at => now() + '1 minute', dedupe_key => 'm'), pg_temp.pass('2 minutes'), pg_temp.remind('second', 'm');
select is(pg_temp.withdraw('m'), '(2,0)', 'every holder of a key is taken, also one past its deadline');
select pg_temp.tick();
select is(pg_temp.dead(), '', 'which so never dies');

rollback to waiting;
select pg_temp.remind('long', repeat('x', 65536));
select is(pg_temp.withdraw(repeat('x', 65535)), '(0,0)', 'a long key counts in full');
select is(pg_temp.withdraw(repeat('x', 65536)), '(1,0)', 'and is withdrawn');

select * from finish();
rollback;
