begin;
\ir ../../helpers/lanes.psql
select plan(14);

select rdq.alter_queue('q', '{"lane_max_running": 1}');
select pg_temp.put('a b', 5), pg_temp.start(), rdq.set_lane('q', 'a', '{"max_running": 3}');
select is(pg_temp.start(), 'a2 a3', 'they apply at once, and only to that lane');
select rdq.set_lane('q', 'a', '{"lane_weight": 2, "per_second": 25}');
select is(row(max_running, per_second::integer, burst, quantum, weight)::text, '(3,25,3,1,2)', 'settings that are left out stay')
from rdq.lane_status('q', 'a');
select rdq.set_lane('q', 'a', '{"max_running": null, "per_second": null}'), pg_temp.report('a1 a2');
select is(pg_temp.start(), '', 'null returns to the setting of the queue');
select is(own_settings, '{"weight": 2}', 'and keeps the others') from rdq.lane_status('q', 'a');
select rdq.set_lane('q', 'a', null);
select is_empty('select from rdq.lane', 'null settings remove all of them');

select throws_ok(format($$ select rdq.set_lane('q', 'a', %L) $$, settings), 'RD002', null, settings || ' is refused')
from unnest(array[
  '[]', '{"max_running": 0}', '{"per_second": 0}', '{"burst": 1.5}', '{"weight": "2"}', '{"lane_order": "strict"}',
  '{"breaker": {}}', '{"paused_until": null}'
]) settings;
select throws_ok($$ select rdq.set_lane('none', 'a', '{}') $$, 'RD001', null, 'so is an unknown queue');

select * from finish();
rollback;
