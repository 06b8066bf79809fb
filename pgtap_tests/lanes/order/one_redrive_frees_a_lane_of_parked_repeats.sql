begin;
\ir ../../helpers/lanes.psql
select plan(9);

-- Submits a task with the key of its lane, and returns the name of the task that stands for it.
create function pg_temp.send(name text) returns text
language plpgsql
as $$
declare
  answer constant uuid := rdq.submit('q', 'h', name, lane => left(name, 1), dedupe_key => left(name, 1));
begin
  return (select n.name from named n where n.id = answer);
end
$$;

-- Leaves a dead head and three parked repeats.
create function pg_temp.pile_up(lane text) returns void
language plpgsql
as $$
begin
  perform pg_temp.send(lane || 1), pg_temp.start(), pg_temp.fail(lane || 1, 'PERMANENT');
  for n in 2 .. 4 loop
    perform pg_temp.send(lane || n), pg_temp.start();
  end loop;
end
$$;

select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park", "dedupe_while": "live"}');
select pg_temp.pile_up('a'), pg_temp.send('a5');
select is(r.done, 4::bigint, 'the redrive of the lane sends all repeats')
from rdq.start_run('redrive', '{"queue": "q", "lane": "a"}', '{"slow_start": false}') r;
select pg_temp.report(pg_temp.start());
select is(pg_temp.send('a6'), 'a2', 'the key passes from each to the next');
select is(pg_temp.drain(), 'a2, a3, a4, a5', 'they run in their order');

select pg_temp.pile_up('b');
select rdq.redrive(pg_temp.id(name)) from unnest('{b3,b1,b4,b2}'::text[]) name;
select pg_temp.report(pg_temp.start());
select is(pg_temp.send('b5'), 'b2', 'so it does after redrives by id in any order');
select rdq.cancel(pg_temp.id('b3')), rdq.purge(pg_temp.id('b3')), pg_temp.report(pg_temp.start());
select is(pg_temp.send('b5'), 'b4', 'and past a task that was cancelled');
select pg_temp.drain();

select pg_temp.pile_up('c');
select rdq.start_run('redrive', '{"queue": "q", "lane": "c"}', '{"slow_start": false}');
select pg_temp.start(), pg_temp.fail('c1', 'PERMANENT'), pg_temp.start();
select is(pg_temp.dead(), 'c1 PERMANENT, c2 BEHIND, c3 BEHIND, c4 BEHIND', 'if the head dies again, they are parked again');
select count(*) from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}');
select rdq.tick();
select is(pg_temp.drain(), 'c1, c2, c3, c4', 'a bulk redrive frees the lane too');
select is(pg_temp.dead(), '', 'no letter is left');
select is_empty('select * from rdq.dedupe', 'and no key');

select * from finish();
rollback;
