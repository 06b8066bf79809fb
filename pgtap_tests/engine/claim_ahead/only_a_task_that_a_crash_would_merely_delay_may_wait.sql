begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/ahead.psql

-- Each row has a queue of its own, with one task. The queue has ten attempts unless the row says otherwise.
create temporary table kind as
select 'k' || row_number() over () as queue, v.may_wait, v.name, v.settings::jsonb, v.options, v.steps::text[]
from (
  values
    (true, 'a new task', '{}', null, '{}'),
    (true, 'with headers and a version', '{}', $$ headers => '{"a": "b"}', handler_version => '2' $$, '{}'),
    (true, 'with the failure of its producer', '{}', $$ error => '{"class": "TRANSIENT"}' $$, '{}'),
    (true, 'a retry', '{}', null, '{TRANSIENT}'),
    (false, 'not due yet', '{}', $$ run_at => now() + '1 hour' $$, '{}'),

    (false, 'with a deadline', '{}', $$ give_up_at => now() + '1 year' $$, '{}'),
    (false, 'with the deadline of its queue', '{"give_up_after": "300 days"}', null, '{}'),
    (false, 'with a dedupe key', '{}', $$ dedupe_key => 'k' $$, '{}'),
    (false, 'with a key that holds while it waits', '{"dedupe_while": "waiting"}', $$ dedupe_key => 'k' $$, '{}'),
    (false, 'in a lane', '{}', $$ lane => 'a' $$, '{}'),
    (false, 'in the lane of its handler', '{"lane_by": "handler"}', null, '{}'),
    (true, 'without a lane, where lanes have limits', '{"lane_max_running": 1}', null, '{}'),

    (false, 'one attempt of its own', '{}', 'max_attempts => 1', '{}'),
    (false, 'two attempts of its own', '{}', 'max_attempts => 2', '{}'),
    (true, 'three attempts of its own', '{}', 'max_attempts => 3', '{}'),
    (false, 'two attempts of its queue', '{"max_attempts": 2}', null, '{}'),
    (true, 'three attempts of its queue', '{"max_attempts": 3}', null, '{}'),
    (true, 'more attempts than its queue', '{"max_attempts": 1}', 'max_attempts => 3', '{}'),
    (false, 'two attempts left', '{"max_attempts": 4}', null, '{TRANSIENT,TRANSIENT}'),
    (true, 'three attempts left', '{"max_attempts": 4}', null, '{TRANSIENT}'),

    (false, 'has just vanished', '{}', null, '{vanish}'),
    (false, 'a suspect', '{}', null, '{vanish,vanish}'),
    (true, 'has failed since it vanished', '{}', null, '{vanish,TRANSIENT}'),
    (false, 'was released', '{}', null, '{release}'),
    (false, 'has failed since it was released', '{}', null, '{release,TRANSIENT}'),
    (false, 'was redriven', '{}', null, '{PERMANENT,redrive}'),
    (false, 'was redriven before it ever ran', '{}', null, '{redrive}'),
    (false, 'has failed since it was redriven', '{}', null, '{PERMANENT,redrive,TRANSIENT}'),
    (true, 'has one ambiguous failure left', '{"ambiguous_attempts": 2}', null, '{AMBIGUOUS}'),

    (false, 'max_running', '{"max_running": 1000}', null, '{}'),
    (false, 'vanish_limit 1', '{"vanish_limit": 1}', null, '{}'),
    (false, 'vanish_limit 2', '{"vanish_limit": 2}', null, '{}'),
    (true, 'vanish_limit 3', '{"vanish_limit": 3}', null, '{}'),
    (false, 'ambiguous_attempts 1', '{"ambiguous_attempts": 1}', null, '{}'),
    (true, 'ambiguous_attempts 2', '{"ambiguous_attempts": 2}', null, '{}'),
    (false, 'max_releases 0', '{"max_releases": 0}', null, '{}'),
    (false, 'max_releases 1', '{"max_releases": 1}', null, '{}'),
    (true, 'max_releases 2', '{"max_releases": 2}', null, '{}')
) v (may_wait, name, settings, options, steps);
select plan(count(*)::integer + 2) from kind;

set local client_min_messages = warning;
do $$
declare
  k kind;
begin
  for k in select * from kind loop
    perform rdq.create_queue(k.queue, '{"max_attempts": 10, "backoff_base": 0}' || k.settings);
    execute format('select rdq.submit(%L, ''h'', ''x''::text%s)', k.queue, ', ' || k.options);
    perform pg_temp.live_through(k.queue, k.steps);
  end loop;
end
$$;

select set_eq('select queue from rdq.due', 'select queue from kind', 'each task waits in its queue');
select is(pg_temp.ahead(queues => array[queue]) = 'x', may_wait, name || case when may_wait then ': may wait' else ': may not wait' end)
from kind;
select set_eq(
  'select c.queue from kind k cross join lateral rdq.claim(array[k.queue], k.queue) c',
  $$ select queue from kind where not may_wait and name <> 'not due yet' $$,
  'rdq.claim gets the others'
);

select * from finish();
rollback;
