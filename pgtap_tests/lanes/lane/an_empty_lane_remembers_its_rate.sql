begin;
\ir ../../helpers/lanes.psql
select plan(1);

select rdq.alter_queue('q', '{"lane_per_second": 0.001, "lane_burst": 2}');
select pg_temp.put('a'), pg_temp.drain(), pg_temp.put('a', 3);
select is(pg_temp.drain(), 'a2', 'a lane gets no new burst by running empty');

select * from finish();
rollback;
