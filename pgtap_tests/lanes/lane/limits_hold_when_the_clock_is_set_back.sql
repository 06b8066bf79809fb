begin;
\ir ../../helpers/lanes.psql
select plan(3);

select rdq.set_lane('q', 'a', '{"max_running": 1}'), rdq.set_lane('q', 'b', '{"per_second": 0.001}');
select rdq.alter_queue('r', '{"max_running": 1}');
select pg_temp.put('a b'), pg_temp.start(), pg_temp.put('c', 1, 'r'), pg_temp.start(queue => 'r');
select pg_temp.pass('-1 day'), pg_temp.put('a b', 2), pg_temp.put('c', 1, 'r');

select is_empty($$ select from rdq.claim('{q,r}', 'w') $$, 'what started in the future counts for every limit');
select pg_temp.pass('1000 s');
select is(pg_temp.start(), 'b2', 'a rate waits for one period, and not until the clock has caught up');
select pg_temp.report('a1');
select is(pg_temp.start(), 'a2', 'a place that is freed is used');

select * from finish();
rollback;
