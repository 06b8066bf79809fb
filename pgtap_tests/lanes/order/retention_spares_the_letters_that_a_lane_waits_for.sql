begin;
\ir ../../helpers/lanes.psql
select plan(5);

select rdq.alter_queue('q', '{"lane_order": "strict", "keep_dead": "7 days"}'), pg_temp.put('a', 2), pg_temp.put('_');
select pg_temp.fail(pg_temp.start(), 'PERMANENT'), pg_temp.pass('8 days');
select rdq.tick();
select is(pg_temp.dead(), 'a1 PERMANENT', 'only the letter without a lane is deleted');
select is(pg_temp.start(), '', 'so the lane stays blocked');
select is_empty($$select from rdq.doctor() where finding ~ 'retention'$$, 'the doctor does not blame retention');

savepoint blocked;
select rdq._receive(rdq._take_out(array[pg_temp.id('a1')]));
select is(pg_temp.dead(), 'a1 PERMANENT', 'a move to another node spares it too');
rollback to blocked;
select rdq.skip(pg_temp.id('a1'));
select rdq.tick();
select is(pg_temp.dead(), '', 'once it is skipped, it is deleted');

select * from finish();
rollback;
