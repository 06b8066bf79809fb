begin isolation level read committed;  -- at a higher level, a lane is looked at again at once
\ir ../../helpers/lanes.psql
select plan(5);

-- Lane a is free to go on, b runs, c waits for a retry, d has a dead head, e is paused, f has used up its rate, and g is
-- empty. The new lane h has no gate yet.
select rdq.alter_queue('q', '{"lane_order": "strict"}'), rdq.set_lane('q', 'f', '{"per_second": 0.001}');
select pg_temp.put('a b c d e f g');
select is(pg_temp.start(), 'a1 b1 c1 d1 e1 f1 g1', 'each lane starts its head');
select pg_temp.report('a1 e1 f1 g1'), pg_temp.fail('c1'), pg_temp.fail('d1', 'PERMANENT'), rdq.pause_lane('q', 'e');
select pg_temp.put('a b c d e f h', 2);

select is(pg_temp.start(), 'a2 h1', 'only the lanes that nothing holds back go on');
select results_eq(
  $$ select rdq._lane_name(lane_id) from rdq.turn order by 1 $$, $$ values ('c'), ('f') $$,
  'only those that wait for a time keep a turn');
select is_empty($$ select from rdq.gate where lane_id = rdq._lane_id('q', 'g') $$, 'the empty lane has lost its gate');

select pg_temp.report('b1'), rdq.skip(pg_temp.id('d1')), rdq.resume_lane('q', 'e'), pg_temp.pass('1 day');
select is(pg_temp.start(), 'b2 c1 d2 e2 f2', 'none of the others was forgotten');

select * from finish();
rollback;
