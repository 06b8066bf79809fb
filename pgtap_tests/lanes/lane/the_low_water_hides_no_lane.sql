begin isolation level read committed;  -- at a higher level, a lane is looked at again at once
\ir ../../helpers/lanes.psql
select plan(3);

-- The marks rise when a second search finds that the transactions of the first have ended.
create function pg_temp.raise_marks() returns void
language sql
begin atomic
  select pg_temp.pass('1 hour'), rdq._raise_low_water('{q}', worth => '0');
  update rdq.low_water set running = '{}';
  select rdq._raise_low_water('{q}', worth => '0');
end;

select rdq.alter_queue('q', '{"lane_max_running": 1}');
select pg_temp.put('a', 2), pg_temp.start(), pg_temp.raise_marks();
select ok(isfinite(laned_from) and least(due_from, turns_from) > now() - interval '1 minute', 'a full lane holds back only the mark of tickets in lanes')
from rdq.low_water;
select pg_temp.report('a1');
select is(pg_temp.drain(), 'a2', 'its old ticket is found when it has room');

select rdq.alter_queue('q', '{"lane_max_running": null, "lane_quantum": 2}');
select pg_temp.put('b c', 2), pg_temp.raise_marks();
select is(pg_temp.drain(1), 'b1, b2, c1, c2', 'old turns are found, also after a claim has put them back');

select * from finish();
rollback;
