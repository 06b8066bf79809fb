begin;
\ir ../../helpers/runs.psql
select plan(9);

create function pg_temp.redrive_lane(options jsonb default '{}') returns bigint
language sql
return (select r.done from rdq.start_run('redrive', '{"queue": "q", "lane": "a"}', options) r);

select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}');
select pg_temp.put('a', 3), pg_temp.put('b'), pg_temp.fail(pg_temp.start(), 'PERMANENT'), pg_temp.start();
savepoint parked;
select is(pg_temp.redrive_lane(), 3::bigint, 'it sends the letters of one lane');
select is(pg_temp.redrive_lane(), 0::bigint, 'once');
select is(pg_temp.drain(), 'a1, a2, a3', 'they run in their order');

rollback to parked;
select rdq.skip(pg_temp.id('b1'));
select is(r.done || ' ' || r.left_out::text, '1 {"blocking": 3}', 'an archive leaves what a lane waits for')
from rdq.start_run('archive', '{"queue": "q"}') r;

rollback to parked;
select rdq.skip(pg_temp.id('a1'));
select is(pg_temp.redrive_lane(), 2::bigint, 'a skipped letter is left out');
select rdq.cancel(pg_temp.id('a3'));
select is(pg_temp.redrive_lane('{"out_of_order": true}'), 1::bigint, 'out_of_order brings it back, but no cancelled task');

select rdq.alter_queue('r', '{"lane_order": "strict", "lane_on_dead": "skip"}');
select pg_temp.put('c', 1, 'r'), pg_temp.fail(pg_temp.start(queue => 'r'), 'PERMANENT');
select throws_ok(format($$select rdq.start_run('redrive', %s)$$, c.selection), 'RD004', null,
  'a lane that skips its dead refuses ' || c.selection)
from unnest(array[$$'{"queue": "r"}'$$, $$task_ids => array[pg_temp.id('c1')]$$]) c (selection);
select is(r.done, 1::bigint, 'unless that is allowed') from rdq.start_run('redrive', '{"queue": "r"}', '{"out_of_order": true}') r;

select * from finish();
rollback;
