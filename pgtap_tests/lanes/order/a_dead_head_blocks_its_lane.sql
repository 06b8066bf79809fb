begin isolation level read committed;  -- at a higher level, a lane is looked at again at once
\ir ../../helpers/lanes.psql
select plan(8);

select rdq.alter_queue('q', '{"lane_order": "strict", "keep_dead": "1 day"}');
select pg_temp.put('a b c d e f g', 2), pg_temp.start(), pg_temp.fail('a1 b1 c1 d1 e1', 'PERMANENT'), pg_temp.fail('f1', 'PERMANENT'), pg_temp.report('g1');

select is(pg_temp.drain(), 'g2', 'only the other lanes go on');
select is(rdq.next_due_at('{q}'), null, 'no worker has to look at a blocked one');
select rdq.redrive(pg_temp.id('a1'));
select is(pg_temp.drain(), 'a1, a2', 'after a redrive it goes on where it stopped');
select rdq.start_run('redrive', '{"queue": "q", "lane": "b"}', '{"slow_start": false}');
select is(pg_temp.drain(), 'b1, b2', 'also after a redrive by lane');
select rdq.skip(pg_temp.id('c1'));
select is(pg_temp.drain(), 'c2', 'it goes on without a head that is skipped');
select rdq.purge(pg_temp.id('d1'));
select is(pg_temp.drain(), 'd2', 'or purged');
select rdq.start_run('purge', jsonb_build_object('queue', 'q', 'until', dead_at)) from rdq.dead_letters where lane = 'f';
select is(pg_temp.drain(), 'e2', 'or purged in bulk');
select pg_temp.pass('2 days');
select rdq.tick();
select is(pg_temp.drain(), '', 'but retention leaves the head, and so the lane blocked');

select * from finish();
rollback;
