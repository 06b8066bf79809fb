begin;
\ir ../helpers/recovery.psql
select plan(21);

-- How many calls follow when the partner is back.
create function pg_temp.calls() returns integer
language sql
begin atomic
  delete from outage;
  select pg_temp.live('6 minutes', 2);
end;

select pg_temp.down();
savepoint down;
select pg_temp.lose('a', 3), rdq.archive(pg_temp.id('a1')), pg_temp.put('a'), rdq.cancel(pg_temp.id('a4'));
select is(pg_temp.calls(), 2, 'not what was archived or cancelled');
rollback to down;

select rdq.alter_queue('q', '{"recover": false}'), pg_temp.lose('a', 3);
select is(pg_temp.calls(), 0, 'nothing without the setting');
select rdq.alter_queue('q', '{"recover": true}');
select is(pg_temp.calls(), 0, 'nor what died before it');
rollback to down;

select pg_temp.lose('a', 3), pg_temp.pass('20 seconds'), pg_temp.tick(), rdq.alter_queue('q', '{"recover": null}');
select is(pg_temp.calls() || ' ' || pg_temp.letters(), '0 3', 'nor anything after its removal');
select is((select count(*) from rdq.recovery_queue), 0::bigint, 'of which nothing is kept');
rollback to down;

select pg_temp.lose('a', 3), pg_temp.pass('3 days');
select is(pg_temp.calls(), 0, 'not after "within"');
select is(pg_temp.said('recovery_gave_up'), 'Recovery has given up on 3 dead letters of a. Only a redrive sends them now.', 'which is said once');
rollback to down;

select rdq.alter_queue('q', '{"give_up_after": "1 minute"}'), pg_temp.lose('a', 3);
select is(pg_temp.calls(), 0, 'not past a deadline');
select pg_temp.down(), rdq.redrive(pg_temp.id('a1'), give_up_at => clock_timestamp() + '1 hour'),
  rdq.redrive(pg_temp.id('a2'), give_up_at => clock_timestamp() + '2 minutes'), pg_temp.work();
select is(pg_temp.calls(), 1, 'which may be that of a redrive');
rollback to down;

select pg_temp.down(400), pg_temp.lose('a', 9, 1), pg_temp.down(404, more => '{"type": "Permanent"}'), pg_temp.lose('a', 9, 1);
select is(pg_temp.calls(), 0, 'not a bad request, nor a handler''s own Permanent');
rollback to down;

select pg_temp.put('a'), pg_temp.start(lease => '1 second'), pg_temp.pass('1 minute'), pg_temp.tick();
select is(pg_temp.calls() || ' ' || pg_temp.dead(), '0 a1 VANISHED', 'not what kills workers');
rollback to down;

select pg_temp.lose('a'), pg_temp.pass('20 seconds'), pg_temp.tick(), pg_temp.start(lease => '1 second'), pg_temp.pass('2 hours');
select is(pg_temp.calls() || ' ' || pg_temp.dead(), '0 a1 VANISHED', 'also as a probe');
rollback to down;

select rdq.alter_queue('q', '{"ambiguous_attempts": 1}'), pg_temp.lose('a'), pg_temp.down(503), pg_temp.lose('b');
select pg_temp.down(504), pg_temp.live('20 seconds'), pg_temp.pass('2 hours');
select is(pg_temp.calls() || ' ' || pg_temp.dead(), '0 a1 AMBIGUOUS, b1 AMBIGUOUS', 'not a payment that may have happened, also as a probe');
select is(pg_temp.told('dead'), 'dead http.502, dead http.504', 'that is a new death, and sends the held event');
rollback to down;

select rdq.alter_queue('q', '{"lane_order": "strict"}'), pg_temp.lose('a'), rdq.skip(pg_temp.id('a1'));
select rdq.alter_queue('q', '{"lane_on_dead": "skip"}'), pg_temp.lose('b');
select is(pg_temp.calls(), 0, 'not what a strict lane has passed');
rollback to down;

select pg_temp.lose('a'), rdq.alter_queue('q', '{"max_attempts": 8}'), pg_temp.up();
create function pg_temp.crash(times integer) returns void
language sql
begin atomic
  select pg_temp.pass('2 hours'), pg_temp.tick(), pg_temp.start(lease => '1 second'), pg_temp.pass('1 minute'), pg_temp.tick(), pg_temp.tick()
  from generate_series(1, times);
end;
select pg_temp.crash(2);
select is(pg_temp.dead() || ' ' || pg_temp.recovering(), 'a1 EXHAUSTED a RESTING 1', 'a crash may be innocent');
select pg_temp.crash(1);
select is(pg_temp.dead() || pg_temp.recovering(), 'a1 VANISHED', 'up to the vanish_limit');
rollback to down;

select pg_temp.lose('a', 30), pg_temp.up(), pg_temp.pass('20 seconds'), pg_temp.tick(), pg_temp.work(), pg_temp.tick(), pg_temp.pass('3 days');
select is(pg_temp.calls(), 0, 'nor what a run has sent, if no worker came within "within"');
rollback to down;

select rdq.alter_queue('q', '{"max_attempts": 8, "ladder": ["1 day"]}'), pg_temp.lose('_'), pg_temp.pass('1 day'), pg_temp.start();
select rdq.release(array[l.task_id], array[l.claim_token], delay => '2 hours') from rdq.lease l;
select is(pg_temp.calls(), 0, 'nor a task before the delay of its release');
rollback to down;

select rdq.alter_queue('q', '{"max_attempts": 8}'), pg_temp.lose('_', 5), pg_temp.down(500), pg_temp.pass('1 day'), pg_temp.work();
select rdq.stop_recovery('q', c.cause) from rdq.causes c where c.queue = 'q';
select is(pg_temp.calls(), 0, 'nor one that has since failed of a cause that is stopped');
rollback to down;

select throws_ok($$select rdq.alter_queue('q', '{"recover": {"within": 3}}')$$, 'RD002', null, 'three days need their unit');

select * from finish();
rollback;
