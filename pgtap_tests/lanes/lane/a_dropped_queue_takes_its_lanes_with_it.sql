begin isolation level read committed;
\ir ../../helpers/lanes.psql
select plan(2);

select rdq.alter_queue('q', '{"lane_per_second": 0.001}');
select pg_temp.put('a'), pg_temp.fail(pg_temp.start(), 'PERMANENT'), rdq.purge(pg_temp.id('a1')), rdq.pause_lane('q', 'b'), rdq.pause_lane('r', 'b');
select rdq.drop_queue('q');

select is(array_agg(queue), '{r}', 'only the lanes of other queues are left')
from (select queue from rdq.lane union select queue from rdq.turn union select queue from rdq.gate) kept;
select rdq.create_queue('q', '{"lane_per_second": 0.001}'), pg_temp.put('a b');
select is(pg_temp.start(), 'a1 b1', 'a new queue of that name inherits neither a used rate nor a pause');

select * from finish();
rollback;
