begin;
\ir ../../helpers/lanes.psql
select plan(2);

select rdq.submit('q', 'a', '1');
select rdq.alter_queue('q', '{"lane_by": "handler", "lane_max_running": 1}');
select rdq.submit('q', 'a', '2');
select rdq.submit('q', 'a', '3', dedupe_key => 'k');
select rdq.submit('q', 'a', '4', lane => 'own');
select rdq.submit_many('q', '[{"handler": "b", "payload": 5}]');
select rdq.submit_many('q', '{b,c}', '{6,7}'::bytea[]);
select rdq.alter_queue('q', '{"lane_by": "key"}');
select rdq.submit('q', 'a', '8');

select is(string_agg(coalesce(lane, '_'), ' ' order by name), '_ a a own b b c _', 'the lane is fixed at submit, and a given one wins')
from named;
select is(pg_temp.drain(), '2 5 7 4 1 8, 3 6', 'each handler has its own limit');

select * from finish();
rollback;
