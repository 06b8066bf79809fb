begin;
\ir ../../helpers/lanes.psql
select plan(4);

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select pg_temp.put('a', 3), pg_temp.fail(pg_temp.start(), 'PERMANENT'), rdq.skip(pg_temp.id('a1')), pg_temp.fail(pg_temp.start(), 'PERMANENT');

select throws_ok($$ select rdq.redrive_where('q') $$, 'RD004', null, 'a bulk redrive that includes it is refused');
select is(rdq.redrive_lane('q', 'a'), 1::bigint, 'redrive_lane leaves it out');
select is(pg_temp.drain(), 'a2, a3', 'the lane goes on without it');
select is(rdq.redrive_lane('q', 'a', out_of_order => true), 1::bigint, 'out_of_order brings it back');

select * from finish();
rollback;
