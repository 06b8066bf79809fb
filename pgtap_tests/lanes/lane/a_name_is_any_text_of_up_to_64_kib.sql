begin;
\ir ../../helpers/lanes.psql
select plan(17);

select rdq.alter_queue('q', '{"lane_max_running": 1}');
select string_agg(md5(n::text), '') as long from generate_series(1, 2048) n \gset
select rdq.submit('q', 'h', 'x', lane => name)
from unnest(array['i', 'I', 'i ', '%', chr(305), :'long', left(:'long', -1)]) name, generate_series(1, 2);
select is(count(*), 7::bigint, 'names that differ in any byte are different lanes') from rdq.claim('{q}', 'w', 100);
select rdq.set_lane('q', :'long', '{"max_running": 2}');
select ok(lane = :'long', 'the longest name can have settings, and is returned whole') from rdq.claim('{q}', 'w', 100);

select throws_ok(format('select rdq.' || call, name), 'RD002', null, format(call, length(name) || ' bytes'))
from unnest(array['', :'long' || 'x']) name, unnest(array[
  $$submit('q', 'h', 'x', lane => %L)$$,
  $$submit_many('q', '[{"handler": "h", "payload": 1, "lane": "%s"}]')$$,
  $$set_lane('q', %L, '{}')$$, $$pause_lane('q', %L)$$, $$resume_lane('q', %L)$$, $$lane_status('q', %L)$$,
  $$start_run('redrive', jsonb_build_object('queue', 'q', 'lane', %L))$$
]) call;
select throws_ok($$ select rdq.pause_lane('q', null) $$, 'RD002', null, 'null is not a lane');

select * from finish();
rollback;
