begin;
\ir ../../helpers/lanes.psql
select plan(3);

create temporary view gauges as select array[s.in_flight, s.demand] as in_flight_and_demand from rdq.recent_queue_stats() s where s.queue = 'q';
select rdq.submit('q', 'h', 'x') from generate_series(1, 300);
select rdq.runner_seen('quick', 'host', '1', concurrency => 8), rdq.runner_seen('other', 'host', '1', concurrency => 8);

select count(*) from rdq.claim_ahead('{q}', 'quick', 100);
select is(in_flight_and_demand, '{100,17}', 'a runner counts with its slots, however many tasks it holds') from gauges;

select count(*) from rdq.claim('{q}', 'other', 3);
select is(in_flight_and_demand, '{103,23}', 'one with free slots counts with its tasks') from gauges;

select count(*) from rdq.claim('{q}', 'unregistered', 20);
select is(in_flight_and_demand, '{123,63}', 'and so does one whose slots are not known') from gauges;

select * from finish();
rollback;
