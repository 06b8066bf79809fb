begin;
\ir ../../helpers/lanes.psql
select plan(7);

select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}');
select pg_temp.put('a', 3), pg_temp.fail(pg_temp.start(), 'PERMANENT'), pg_temp.put('b');
select is(pg_temp.drain(), 'b1', 'other lanes go on');
select is(pg_temp.dead(), 'a1 PERMANENT, a2 BEHIND, a3 BEHIND', 'the tasks behind the head are dead letters');
select pg_temp.put('a');
select rdq.redrive(pg_temp.id('a3'));
select pg_temp.start();
select is(array_agg(attempts), '{0,0,0}', 'new and redriven tasks join them, without an attempt')
from rdq.dlq_list('{"dead_reason": "BEHIND"}');
select is(r.done, 4::bigint, 'a redrive by lane sends them all')
from rdq.start_run('redrive', '{"queue": "q", "lane": "a"}', '{"slow_start": false}') r;
select is(r.done, 0::bigint, 'a second one changes nothing')
from rdq.start_run('redrive', '{"queue": "q", "lane": "a"}', '{"slow_start": false}') r;
select is(pg_temp.drain(), 'a1, a2, a3, a4', 'they run in order');

select pg_temp.put('c', 111), rdq.cancel(pg_temp.id('c1')), pg_temp.start();
select is(count(*), 110::bigint, 'parking goes on after its first hundred') from rdq.dead_letters where dead_reason = 'BEHIND';

select * from finish();
rollback;
