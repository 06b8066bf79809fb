begin;
\ir ../../helpers/lanes.psql
select plan(2);

select rdq.alter_queue('q', '{"lane_order": "strict", "lane_max_running": 5, "lane_quantum": 5}');
select pg_temp.put('a', 3), pg_temp.put('b _', 2);
select is(pg_temp.drain(), 'a1 b1 _1 _2, a2 b2, a3', 'lanes run side by side, and tasks without a lane have no order');

select rdq.submit_many('q', jsonb_agg(jsonb_build_object('handler', 'h', 'payload', n, 'lane', 'c', 'task_id', md5(n::text))))
from generate_series(1, 5) n;
select rdq.submit('q', 'h', '6', lane => 'c', dedupe_key => 'k');
select rdq.submit_many('q', '[{"handler": "h", "payload": 7, "lane": "c"}, {"handler": "h", "payload": 8, "lane": "c"}]');
select is(pg_temp.drain(), '1, 2, 3, 4, 5, 6, 7, 8', 'a bulk submit keeps the order of its items, whatever their ids');

select * from finish();
rollback;
