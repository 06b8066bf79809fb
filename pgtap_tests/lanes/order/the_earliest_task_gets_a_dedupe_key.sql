begin;
\ir ../../helpers/lanes.psql
select plan(15);

create function pg_temp.send(name text, key text default null) returns text
language plpgsql
as $$
declare
  answer constant uuid := rdq.submit('q', 'h', name, lane => left(name, 1), dedupe_key => key);
begin
  return (select n.name from named n where n.id = answer);
end
$$;

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select pg_temp.send('a1', 'k'), pg_temp.send('a2'), pg_temp.start(), pg_temp.fail('a1', 'PERMANENT');
select is(pg_temp.send('a3', 'k'), 'a3', 'a repetition behind the dead head takes its key');
select lives_ok($$ select rdq.redrive(pg_temp.id('a1')) $$, 'the head can be redriven all the same');
select is(pg_temp.send('a4', 'k'), 'a1', 'and has the key');
select pg_temp.start(), pg_temp.fail('a1', 'PERMANENT');
select is(pg_temp.send('a4', 'k'), 'a3', 'which goes back if it dies again');
select is(r.done, 1::bigint, 'the redrive of the lane sends it too')
from rdq.start_run('redrive', '{"queue": "q", "lane": "a"}', '{"slow_start": false}') r;
select pg_temp.report(pg_temp.start());
select is(pg_temp.send('a4', 'k'), 'a3', 'the key goes back after its success');
select is(pg_temp.drain(), 'a2, a3', 'and the others run in their order');

select pg_temp.send('b1', 'k'), pg_temp.start(), pg_temp.fail('b1', 'PERMANENT'), pg_temp.send('b2', 'k');
select rdq.start_run('redrive', '{"queue": "q", "lane": "b"}', '{"slow_start": false}');
select is(c.done, 2::bigint, 'two holders can end together') from rdq.start_run('cancel', '{"queue": "q"}') c;
select is_empty('select * from rdq.dedupe', 'and leave no key');

-- The ids are in another order than the tasks.
select rdq.alter_queue('q', '{"lane_on_dead": "park", "dedupe_while": "live"}');
select rdq.submit('q', 'h', 'c1', lane => 'c', dedupe_key => 'k', task_id => 'ffffffff-0000-4000-8000-000000000000');
select pg_temp.start(), pg_temp.fail('c1', 'PERMANENT'), pg_temp.send('c2', 'k'), pg_temp.start();
select rdq.start_run('redrive', '{"queue": "q", "lane": "c"}', '{"slow_start": false}');
select is(pg_temp.send('c3', 'k'), 'c1', 'of two dead letters with one key, the earlier gets it');
select is(pg_temp.drain(), 'c1, c2', 'and the later one follows');

select rdq.alter_queue('q', '{"lane_on_dead": "block"}');
select pg_temp.send('d1', 'x'), pg_temp.send('e1', 'y'), pg_temp.start(), pg_temp.fail('d1 e1', 'PERMANENT');
select pg_temp.send('d2', 'y'), pg_temp.send('e2', 'x');
select rdq.start_run('redrive', '{"queue": "q", "lane": "d"}', '{"slow_start": false}');
select is(pg_temp.drain(), 'd1, d2', 'two lanes that have each other''s keys do not wait for ever');

select pg_temp.send('f1', 'y'), pg_temp.start();
select lives_ok($$ select rdq.redrive(pg_temp.id('e1')) $$, 'a head is sent although its key runs in another lane');
select is(pg_temp.start(), '', 'but it waits for that task, and its lane with it');
select pg_temp.report('f1'), pg_temp.pass('1 second');
select is(pg_temp.drain(), 'e1, e2', 'and then they run in their order');

select * from finish();
rollback;
