begin;
\ir ../../helpers/lanes.psql
select plan(4);

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select pg_temp.put('a', 3), pg_temp.fail(pg_temp.start(), 'PERMANENT'), rdq.skip(pg_temp.id('a1')), pg_temp.fail(pg_temp.start(), 'PERMANENT');

select throws_ok($$ select rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}') $$, 'RD004', null,
  'a bulk redrive that includes it is refused');
select is(r.done, 1::bigint, 'a redrive by lane leaves it out')
from rdq.start_run('redrive', '{"queue": "q", "lane": "a"}', '{"slow_start": false}') r;
select is(pg_temp.drain(), 'a2, a3', 'the lane goes on without it');
select is(r.done, 1::bigint, 'out_of_order brings it back')
from rdq.start_run('redrive', '{"queue": "q", "lane": "a"}', '{"out_of_order": true, "slow_start": false}') r;

select * from finish();
rollback;
