begin;
\ir ../../helpers/lanes.psql
select plan(3);

select rdq.alter_queue('q', '{"lane_quantum": 2}');
select rdq.set_lane('q', lane, '{"weight": 2}') from unnest('{a,c,e}'::text[]) lane;
select pg_temp.start(), pg_temp.put('a', 8), pg_temp.put('b', 4);
select is(pg_temp.drain(1), 'a1, a2, a3, a4, b1, b2, a5, a6, a7, a8, b3, b4', 'a turn lasts for several small claims');
select pg_temp.put('c', 9), pg_temp.put('d', 6);
select is(pg_temp.drain(3), 'c1 c2 c3, c4 d1 d2, c5 c6 c7, c8 d3 d4, c9 d5 d6', 'a claim may end in the middle of a turn');
select pg_temp.put('e f', 30);
select pg_temp.rows_are(
  $$ select lane, count(*) from rdq.claim('{q}', 'w', 36) group by 1 order by 1 $$, $$ values ('e', 24), ('f', 12) $$,
  'a large claim is shared by weight');

select * from finish();
rollback;
