begin;
\ir ../../helpers/common.psql
select plan(22);

select rdq.create_queue('q');

select alike(concat_ws(' ', e.code, e.message), 'RD002 setting keep_dead needs a unit%', v || ' is refused')
from unnest(array['0', '30', '0.5', '3650', '36500', '"30"', '" +30 "', '"0"']) v
cross join lateral pg_temp.error_of(format($$ select rdq.alter_queue('q', '{"keep_dead": %s}') $$, v)) e;
select is(pg_temp.hint_of($$ select rdq.create_queue('new', '{"keep_dead": 30}') $$),
  'Write "30 days", or "30 seconds" if you mean that.', 'in a new queue too');
select alike(pg_temp.hint_of($$ select rdq.create_queue('q', '{"keep_dead": 0}') $$), 'Write "forever"%', 'zero means no limit');

select is((pg_temp.error_of(format($$ select rdq.alter_queue('q', '{"keep_dead": %s}') $$, v))).code, null, v || ' is accepted')
from unnest(array['3600', '86401', '"0s"', '"00:00:30"', '"PT1M"', '"forever"', 'null', '"30 seconds"']) v;

select lives_ok($$ select rdq.alter_queue('q', '{"max_attempts": 3, "keep_succeeded": 0}') $$, 'other settings can be changed');
select lives_ok($$ select rdq.create_queue('q', '{"keep_dead": 30.0, "max_attempts": 4}') $$, 'what is stored can be given back');
select throws_ok($$ select rdq.alter_queue('q', '{"keep_dead": 60}') $$, 'RD002', null, 'but no other small number');
select is(keep_dead, '30 seconds', 'and it stays') from rdq.queues;

select * from finish();
rollback;
