begin;
\ir ../../helpers/dead_events.psql
select plan(14);

select pg_temp.order_fails('k') as id \gset
savepoint dead;
select is(pg_temp.calls_after_return() || pg_temp.refunds_after('4 days'), '1', 'a delivery drops the event');

rollback to dead;
select rdq.withdraw('q', 'k'), rdq.purge(:'id');
select is(pg_temp.refunds_after('4 days'), '', 'so does a withdrawal');

rollback to dead;
select pg_temp.up(), rdq.submit('q', 'h', 'x', dedupe_key => 'k'), pg_temp.work();
select is(pg_temp.refunds_after('4 days'), '', 'and the success of a newer task with its key');

rollback to dead;
select pg_temp.up(), rdq.submit('q', 'other', 'x', dedupe_key => 'k'), pg_temp.work();
select is(pg_temp.refunds_after('4 days'), 'EXHAUSTED', 'if that has its handler');

rollback to dead;
select pg_temp.down(422), pg_temp.order_fails('k');
select is(pg_temp.refunds_after('4 days'), 'EXHAUSTED PERMANENT', 'its death drops nothing');

rollback to dead;
select pg_temp.order_fails('k'), pg_temp.calls_after_return();
select is(pg_temp.refunds_after('4 days'), '', 'unless recovery then delivers it');

rollback to dead;
select pg_temp.refunds_after('2 days'), pg_temp.order_fails('k');
select is(pg_temp.refunds_after('25 hours'), '', 'so the event waits as long as that of the newer letter');
savepoint waiting;
select is(pg_temp.refunds_after('2 days'), 'EXHAUSTED EXHAUSTED', 'and comes with it');
rollback to waiting;
select is(pg_temp.calls_after_return() || pg_temp.refunds_after('4 days'), '1', 'or is dropped by its delivery');

rollback to dead;
select rdq.redrive(:'id'::uuid);
select pg_temp.refunds_after('2 days'), pg_temp.work();
select is(pg_temp.refunds_after('2 days'), '', 'a redriven task that dies again is held anew');
select is(pg_temp.refunds_after('2 days'), 'EXHAUSTED', 'and has one event');

rollback to dead;
select rdq.redrive(:'id'::uuid, to_queue => 'r');
select rdq.cancel(:'id'), rdq.purge(:'id');
select is(pg_temp.refunds_after('4 days'), '', 'its old queue hears nothing of a task that was moved');

-- Last, because no rollback sets the clock back.
rollback to dead;
select run_id from rdq.start_run('redrive', '{"queue": "q"}') \gset
select clock.skip('4 days');
select is(pg_temp.refunds_after('0'), '', 'a redrive drops it');
select rdq.revert_run(:'run_id');
select is(pg_temp.refunds_after('0'), 'EXHAUSTED', 'and a revert brings it back');

select * from finish();
rollback;
