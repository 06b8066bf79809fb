begin;
\ir ../helpers/recovery.psql
select plan(8);

create function pg_temp.delivered() returns text
language sql
return (select string_agg(n.name, ' ' order by a.finished_at) from rdq.attempt a join named n on n.id = a.task_id where a.outcome = 'SUCCEEDED');

select rdq.alter_queue('q', '{"lane_order": "strict"}'), pg_temp.down();
savepoint down;
select pg_temp.lose('a', 3);
select is(pg_temp.live('316 seconds', 3), 3, 'the head is probed after each rest');
select pg_temp.up(), pg_temp.live('316 seconds');
select is(pg_temp.delivered(), 'a1 a2 a3', 'and the lane goes on');

rollback to down;
select rdq.alter_queue('q', '{"lane_on_dead": "park"}'), pg_temp.lose('a', 5), pg_temp.live('316 seconds', 2), pg_temp.lose('a');
select is(pg_temp.letters() || ' ' || pg_temp.recovering(), '6 a RESTING 1', 'a resting recovery does not hold up parking');
savepoint parked;
select pg_temp.up(), pg_temp.live('316 seconds');
select is(pg_temp.delivered(), 'a1 a2 a3 a4 a5 a6', 'parked letters follow their head');
select is(pg_temp.said('cause_over'), 'a is back: 1 of 1 delivered. 5 parked tasks follow.', 'which is said');

rollback to parked;
select pg_temp.up(), pg_temp.down(names => 'a3'), pg_temp.live('316 seconds'), pg_temp.up('a3'), pg_temp.live('316 seconds');
select is(pg_temp.delivered(), 'a1 a2 a3 a4 a5 a6', 'also if one of them dies on the way');

rollback to parked;
select pg_temp.up(), pg_temp.pass('316 seconds'), pg_temp.tick(), pg_temp.work(), rdq.stop_recovery('q', r.fingerprint) from rdq.recoveries() r;
select pg_temp.live('1 minute', 2), rdq.resume_recovery('q', r.fingerprint), pg_temp.live('1 minute') from rdq.recoveries() r;
select is(pg_temp.delivered(), 'a1 a2 a3 a4 a5 a6', 'or if they cannot follow at once');

rollback to parked;
select pg_temp.up(), rdq.skip(pg_temp.id('a1'));
select is(pg_temp.live('316 seconds', 2), 0, 'but not a head that a person has skipped');

select * from finish();
rollback;
