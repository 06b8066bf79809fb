begin;
\ir ../../helpers/lanes.psql
select plan(5);

select pg_temp.put('a', 5), pg_temp.put('b c', 2);
select is(pg_temp.drain(1), 'a1, b1, c1, a2, b2, c2, a3, a4, a5', 'claims of one task go round the lanes');
select pg_temp.put('d', 6), pg_temp.put('e f', 2);
select is(pg_temp.drain(2), 'd1 e1, d2 f1, e2 f2, d3 d4, d5 d6', 'each claim goes on where the last one stopped');
select pg_temp.put('g', 8), pg_temp.put('h');
select is(pg_temp.drain(6), 'g1 g2 g3 g4 g5 h1, g6 g7 g8', 'what a lane does not use goes to the others');

select pg_temp.put('i', 20);
select is(count(*), 15::bigint, 'a lone lane fills a claim') from rdq.claim('{q}', 'w', 15);
select pg_temp.put('j');
select is(pg_temp.start(2), 'i16 j1', 'and a newcomer waits for one round at most');

select * from finish();
rollback;
