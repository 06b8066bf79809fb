begin isolation level read committed;  -- at a higher level, a lane is looked at again at once
\ir ../../helpers/lanes.psql
select plan(8);

-- One task in 1000 seconds.
select rdq.alter_queue('q', '{"lane_per_second": 0.001, "lane_burst": 3}');
select pg_temp.put('a', 15), pg_temp.put('b');

savepoint claim;
select pg_temp.start();
rollback to claim;
select is(pg_temp.drain(), 'a1 a2 a3 b1', 'each lane has a burst, and a claim that was rolled back has used none of it');
select pg_temp.pass('940 s');
select is(pg_temp.start(), '', 'nothing starts before the period is over');
select is(pg_temp.minutes(rdq.next_due_at('{q}')), 1, 'workers are told when it is');
select pg_temp.pass('60 s');
select is(pg_temp.drain(), 'a4', 'then one task starts');
select pg_temp.pass('2500 s');
select is(pg_temp.drain(), 'a5 a6', 'two after two and a half periods');
select pg_temp.pass('500 s');
select is(pg_temp.drain(), 'a7', 'the half is not lost');
select pg_temp.pass('1 day');
select is(pg_temp.drain(1), 'a8, a9, a10', 'a lane saves up no more than a burst');
select rdq.set_lane('q', 'a', '{"per_second": 0.01}'), pg_temp.start(), pg_temp.pass('100 s');
select is(pg_temp.drain(), 'a11', 'a higher rate does not wait for the periods of the old one');

select * from finish();
rollback;
