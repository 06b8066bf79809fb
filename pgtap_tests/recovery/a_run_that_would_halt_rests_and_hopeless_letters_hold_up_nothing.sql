begin;
\ir ../helpers/recovery.psql
select plan(11);

savepoint empty;
select pg_temp.down(), pg_temp.lose('a', 60), pg_temp.up(), pg_temp.pass('20 seconds'), pg_temp.tick(), pg_temp.work(), pg_temp.down();
select count(*) as events from event \gset
select is(pg_temp.live(), 10, 'a partner that fails again meets ten tasks');
select is(s.state || ' ' || s.state_code, 'CANCELLED too_many_failing', 'the run ends') from rdq.runs r, rdq.run_status(r.run_id) s;
select is(pg_temp.recovering() || ' ' || pg_temp.letters(), 'a RESTING 59 59', 'the recovery rests');
select is(count(*), :events::bigint, 'and nobody is told') from event;
select pg_temp.up(), pg_temp.live('20 seconds');
select is(pg_temp.said('cause_over'), 'a is back: 60 of 60 delivered.', 'until all is delivered');

rollback to empty;
select pg_temp.down(), pg_temp.lose('x', 10), pg_temp.lose('x', 90), pg_temp.up(), pg_temp.down(names => '^x(.|10)$');
select pg_temp.live('6 minutes', 10);
select is(pg_temp.letters(), 10::bigint, 'hopeless letters hold up nothing, even the oldest');
select pg_temp.live('1 hour', 3);
select matches(pg_temp.said('cause_ongoing'), '^[^|]* 90 of 100 delivered. rdq keeps trying 10 tasks.$', 'nor the good news');
select pg_temp.live('3 days');
select is(pg_temp.live('2 hours', 2), 0, 'they are left alone after "within"');
select is(pg_temp.recovering() || pg_temp.said('recovery_gave_up'),
  'Recovery has given up on 10 dead letters of x. Only a redrive sends them now. 90 of 100 delivered.', 'which is said');

rollback to empty;
select pg_temp.down(), pg_temp.lose('_', 60), pg_temp.up(), pg_temp.pass('20 seconds'), pg_temp.tick(), pg_temp.work(), pg_temp.tick();
select pg_temp.report(pg_temp.start(1), '{"class": "TRANSIENT", "retry_after": 3600}');
select is(pg_temp.live('10 minutes', 2), 9, 'a run sends no more once a Retry-After has come');

rollback to empty;
select pg_temp.down(), pg_temp.lose('a b', 30), pg_temp.up(), pg_temp.pass('20 seconds'), pg_temp.tick(), pg_temp.pass('2 seconds'), pg_temp.work();
select rdq.set_lane('q', 'a', '{"per_second": 0.001, "burst": 1}'), pg_temp.live('5 seconds', 8);
select is(pg_temp.said('cause_over'), 'b is back: 30 of 30 delivered.', 'a lane does not wait for a slow one of its run');

select * from finish();
rollback;
