begin;
\ir ../../helpers/withdraw.psql
select plan(13);

select rdq.alter_queue('q', '{"recover": false, "max_attempts": 5}');
select pg_temp.remind('old') as id \gset
select pg_temp.down(503), pg_temp.work();
savepoint retrying;

select is(pg_temp.withdraw(), '(1,0)', 'a task that waits for a retry is taken');
select is(pg_temp.dead(), 'old CANCELLED', 'it is cancelled');
select is((select count(*) from rdq.history(:'id')), 1::bigint, 'and keeps its history');
select is(
  (select after from rdq.audit where action = 'withdraw' and task_id = :'id'), '{"status": "DEAD", "dead_reason": "CANCELLED"}', 'the audit says so'
);
select is((rdq.hand_over('q', 'h', 'old', dedupe_key => 'k', task_id => :'id')).outcome, 'known', 'its id stays taken');
select pg_temp.pass('2 days');
select is(pg_temp.started(), '', 'it does not start again');
select is((select count(*) from event), 0::bigint, 'there is neither an on_dead event nor a message for the chat');
select rdq.redrive(:'id');
select is(pg_temp.remind('new'), :'id', 'a redrive overrules the withdrawal');

rollback to retrying;
select rdq.cancel(:'id');
select is(pg_temp.told('dead'), 'dead http.503', 'the cancel of an operator is still announced');

rollback to retrying;
select pg_temp.pass('2 days'), pg_temp.down(422), pg_temp.work();
select r.run_id from rdq.start_run('redrive', '{"queue": "q"}') r \gset
select is(pg_temp.withdraw(), '(1,0)', 'a letter that a run has sent is taken');
select pg_temp.tick();
select is((select (s.state, s.cancelled, s.undecided)::text from rdq.run_status(:'run_id') s), '(DONE,1,0)', 'the run counts it as cancelled');
select rdq.revert_run(:'run_id');
select is(pg_temp.dead(), 'old CANCELLED', 'and a revert leaves it so');

rollback to retrying;
select pg_temp.pass('2 days'), pg_temp.start();
select pg_temp.report('old', '{"class": "TRANSIENT", "still_running": true}');
select is(pg_temp.withdraw(), '(1,1)', 'a handler that outlives its attempt still counts as running');

select * from finish();
rollback;
