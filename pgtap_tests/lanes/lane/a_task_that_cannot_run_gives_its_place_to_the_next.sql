begin;
\ir ../../helpers/lanes.psql
select plan(2);

select rdq.alter_queue('q', '{"lane_max_running": 1}');
select rdq.submit('q', 'h', 'a1', lane => 'a', give_up_at => now() + interval '1 hour');
select pg_temp.put('a', 3), pg_temp.pass('1 hour');
delete from rdq.task where payload = 'a2';

select is(pg_temp.start(), 'a3', 'one claim passes a task that is too late, and one that was deleted by hand');
select is(pg_temp.dead(), 'a1 DEADLINE', 'the late one is dead');

select * from finish();
rollback;
