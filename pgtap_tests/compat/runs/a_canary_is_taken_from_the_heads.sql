begin;
\ir ../../helpers/lanes.psql
select plan(4);

select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}');
select pg_temp.put('a b', 3), pg_temp.fail(pg_temp.start(), 'PERMANENT'), pg_temp.start();
select rdq.redrive_where('q', canary => 4);
select is(pg_temp.drain(), 'a1 b1', 'only tasks that can run are sent');
select rdq.tick();
select is(pg_temp.drain(), 'a2 b2, a3 b3', 'the rest follows in order');

select pg_temp.put('c', 2), pg_temp.fail(pg_temp.start(), 'PERMANENT'), pg_temp.start();
select redrive_id from rdq.redrive_where('q', dead_reason => 'BEHIND', canary => 1) \gset
select is(held_up_by, '{"dead_head": 1}', 'a redrive that does not match the head waits for it') from rdq.redrive_status(:'redrive_id');
select rdq.skip(pg_temp.id('c1'));
select rdq.tick();
select is(pg_temp.drain(), 'c2', 'and goes on when the head is skipped');

select * from finish();
rollback;
