begin;
\ir ../../helpers/lanes.psql
select plan(2);

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select pg_temp.put('a', 3), rdq.cancel(pg_temp.id('a2'));
select pg_temp.put('b'), rdq.submit('q', 'h', 'b2', lane => 'b', give_up_at => now()), pg_temp.put('b');
select pg_temp.put('c'), rdq.submit('q', 'h', 'c2', lane => 'c', error => '{"class": "PERMANENT"}'), pg_temp.put('c');

select is(pg_temp.drain(), 'a1 b1 c1', 'the tasks before it run, and those after it do not');
select is(pg_temp.dead(), 'a2 CANCELLED, b2 DEADLINE, c2 PERMANENT', 'whatever it died of');

select * from finish();
rollback;
