begin isolation level read committed;  -- at a higher level, a lane is looked at again at once
\ir ../../helpers/lanes.psql
select plan(6);

create function pg_temp.mark() returns void
language sql
begin atomic
  select rdq._raise_low_water('{q}', worth => '0');
  update rdq.low_water set laned_from = now() - interval '1 day', looked_at = clock_timestamp();
end;

-- Runs tasks in a lane, and one more after five minutes.
create function pg_temp.use(lane text, tasks integer) returns void
language sql
begin atomic
  select pg_temp.put(lane, tasks), pg_temp.drain(), pg_temp.pass('5 minutes');
  select pg_temp.mark(), pg_temp.put(lane), pg_temp.drain();
end;

select rdq.alter_queue('q', '{"lane_max_running": 4}');
select pg_temp.put('a', 10), pg_temp.drain();
select is_empty('select from rdq.gate', 'without a mark, an empty lane has no gate');
select pg_temp.use('b', 1);
select is_empty('select from rdq.gate', 'nor has a lane with few tasks under a mark');
select pg_temp.use('c', 9);
select isnt_empty('select from rdq.gate', 'a lane in use keeps it');
select pg_temp.put('c', 5);
select is(pg_temp.drain(), 'c11 c12 c13 c14, c15', 'its next tasks start at once, within the limit');
select pg_temp.pass('10 minutes'), pg_temp.mark(), pg_temp.drain();
select is_empty('select from rdq.gate union all select from rdq.turn', 'nothing is left of a quiet lane, although the mark lasts');

select pg_temp.use('d', 9), pg_temp.pass('-1 day');
select pg_temp.mark(), pg_temp.put('d'), pg_temp.drain();
select is_empty('select from rdq.gate', 'attempts from before the clock was set back keep no gate');

select * from finish();
rollback;
