begin;
\ir ../../helpers/dead_events.psql
select plan(9);

savepoint empty;
select pg_temp.order_fails() as id \gset
select rdq.alter_queue('q', '{"recover": {"within": "1 hour"}}'), pg_temp.pass('2 hours');
-- Only the events of a tick, as if its recovery had been locked.
select rdq._send_due_events(10, '{q}'), rdq.alter_queue('q', '{"recover": true}');
select is(pg_temp.refunds() || pg_temp.calls_after_return(), 'EXHAUSTED0', 'a longer within comes too late');
select pg_temp.down(), rdq.redrive(:'id'::uuid), pg_temp.work();
select is(pg_temp.calls_after_return(), 1, 'after a redrive, recovery takes the task again');

rollback to empty;
select pg_temp.order_fails();
-- As the last release leaves a letter that it has announced.
delete from rdq.dead_event;
savepoint announced;
select is(pg_temp.calls_after_return(), 1, 'a letter of the last release is recovered');
rollback to announced;
select pg_temp.down(422), pg_temp.live('6 minutes');
select is(pg_temp.refunds_after('4 days'), '', 'and gets no second event if it dies anew');

rollback to empty;
select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}');
select rdq.submit('q', 'h', 'x', lane => 'a', dedupe_key => 'head'), pg_temp.put('a', 2);
savepoint lane;
select pg_temp.live();
savepoint parked;
select is(pg_temp.refunds_after('4 days'), 'BEHIND BEHIND EXHAUSTED', 'parked letters wait with their head');
rollback to parked;
select is(pg_temp.calls_after_return() || pg_temp.refunds_after('4 days'), '3', 'and have no event if they follow it');
rollback to parked;
select rdq.withdraw('q', 'head');
select is(pg_temp.calls_after_return() || pg_temp.refunds_after('4 days'), '2', 'or go on after its withdrawal');

rollback to lane;
select pg_temp.down(422), pg_temp.live();
select is(pg_temp.refunds(), 'BEHIND BEHIND PERMANENT', 'behind a head that recovery never takes, they do not wait');
select rdq.withdraw('q', 'head');
select is(pg_temp.calls_after_return(), 0, 'so its withdrawal leaves them dead');

select * from finish();
rollback;
