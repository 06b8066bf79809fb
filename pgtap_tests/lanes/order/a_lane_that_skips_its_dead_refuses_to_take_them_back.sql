begin;
\ir ../../helpers/lanes.psql
select plan(6);

select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "skip"}');
select pg_temp.put('a b c', 3), pg_temp.fail(pg_temp.start(), 'PERMANENT');
select is(pg_temp.start(), 'a2 b2 c2', 'the lanes go on');

select throws_ok('select ' || call, 'RD004', null, call)
from unnest(array[$$rdq.redrive(pg_temp.id('a1'))$$, $$rdq.start_run('redrive', '{"queue": "q", "lane": "b"}', '{"slow_start": false}')$$,
  $$rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}')$$]) call;
select rdq.redrive(pg_temp.id('a1'), out_of_order => true);
select rdq.start_run('redrive', '{"queue": "q", "lane": "b"}', '{"out_of_order": true, "slow_start": false}');
select rdq.start_run('redrive', '{"queue": "q"}', '{"out_of_order": true, "slow_start": false}');
select is(pg_temp.start(), '', 'with out_of_order, they come back and wait for the running task');
select pg_temp.report('a2 b2 c2');
select is(pg_temp.drain(), 'a1 b1 c1, a3 b3 c3', 'and then run first');

select * from finish();
rollback;
