begin;
\ir ../../helpers/lanes.psql
select plan(3);

select rdq.submit('q', 'c', 'c1', error => '{"class": "PERMANENT"}');
select rdq.alter_queue('q', '{"lane_order": "strict", "lane_by": "handler"}');
select rdq.submit('q', 'a', 'a1'), rdq.submit('q', 'a', 'a2'), pg_temp.put('own'), pg_temp.fail(pg_temp.start(), 'PERMANENT'), pg_temp.start();

select lives_ok($$ select rdq.redrive(pg_temp.id('own1'), to_handler => 'b') $$, 'a task with a lane of its own stays in order');
select throws_ok($$ select rdq.redrive(pg_temp.id('a1'), to_handler => 'b') $$, 'RD004', null, 'one that changes its lane does not');
select rdq.start_run('redrive', '{"queue": "q", "handler": "a"}', '{"to_handler": "b", "out_of_order": true, "slow_start": false}');
select rdq.redrive(pg_temp.id('c1'), out_of_order => true);
select is(string_agg(lane, ' ' order by payload), 'b a c own', 'the old lane goes on, and a task that had no lane gets one')
from rdq.claim('{q}', 'w', 100);

select * from finish();
rollback;
