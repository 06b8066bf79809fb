begin isolation level read committed;  -- at a higher level, a lane is looked at again at once
\ir ../../helpers/lanes.psql
select plan(9);

select pg_temp.put('a'), pg_temp.start(), rdq.pause_lane('q', 'a'), pg_temp.put('a b'), pg_temp.report('a1');
select is(pg_temp.status_of(pg_temp.id('a1')), 'SUCCEEDED', 'a running task goes on');
select is(pg_temp.drain(), 'b1', 'only the other lanes start tasks');
select is(rdq.next_due_at('{q}'), null, 'no worker has to look at the lane');
select rdq.set_lane('q', 'a', null), rdq.resume_queue('q'), pg_temp.pass('1 year');
select is(pg_temp.start(), '', 'neither time nor other changes end the pause');
select rdq.resume_lane('q', 'a');
select is(pg_temp.drain(), 'a2', 'resume_lane does');

select rdq.pause_lane('q', 'c', until => now() + interval '1 hour'), pg_temp.put('c'), pg_temp.pass('59 minutes');
select is(pg_temp.start(), '', 'a lane can be paused until a time, even before it has tasks');
select is(pg_temp.minutes(rdq.next_due_at('{q}')), 1, 'workers are told that time');
select pg_temp.pass('1 minute');
select is(pg_temp.start(), 'c1', 'this pause ends by itself');
select throws_ok($$ select rdq.pause_lane('q', 'a', until => now()) $$, 'RD002', null, 'a time in the past is refused');

select * from finish();
rollback;
