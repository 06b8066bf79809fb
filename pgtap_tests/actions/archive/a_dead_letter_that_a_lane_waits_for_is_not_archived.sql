begin;
\ir ../../helpers/lanes.psql
select plan(6);

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select pg_temp.put('a', 2), pg_temp.put('_');
select pg_temp.fail(pg_temp.start(), 'PERMANENT');

select matches(pg_temp.hint_of($$ select rdq.archive(pg_temp.id('a1')) $$), 'rdq.skip', 'by id it is refused');
select is(array[a.done, a.matched - a.done, (a.left_out -> 'blocking')::bigint], '{1,0,1}', 'a filter leaves it, and says so')
from rdq.start_run('archive', '{"queue": "q"}', '{"seen_count": 2}') a;
select is(pg_temp.start(), '', 'so the lane still waits');

select rdq.skip(pg_temp.id('a1'));
select rdq.archive(pg_temp.id('a1'));
select rdq.restore(pg_temp.id('a1'));
select is(pg_temp.dead(), 'a1 PERMANENT', 'once it is skipped, it can be archived and restored');
select is(pg_temp.drain(), 'a2', 'and does not block again');
select rdq.archive(pg_temp.id('a1'));
select matches(pg_temp.hint_of($$ select rdq.redrive(pg_temp.id('a1')) $$), 'out_of_order', 'its redrive is out of order');

select * from finish();
rollback;
