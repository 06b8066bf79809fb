begin;
\ir ../../helpers/lanes.psql
select plan(6);

create function pg_temp.started_after(queue text, settings jsonb, class text, change jsonb) returns text
language plpgsql
as $$
begin
  perform rdq.create_queue(queue, settings), pg_temp.put(queue, 2, queue), pg_temp.start(1, queue);
  perform pg_temp.fail(queue || 1, class) where class is not null;
  perform pg_temp.start(1, queue), rdq.alter_queue(queue, change);
  return pg_temp.start(1, queue);
end
$$;

select is(pg_temp.started_after(queue, settings::jsonb, class, change::jsonb), queue || 2, change)
from (
  values
    ('a', '{"lane_max_running": 1}', null, '{"lane_max_running": null}'),
    ('b', '{"lane_per_second": 0.001}', null, '{"lane_per_second": null}'),
    ('c', '{"lane_per_second": 0.001}', null, '{"lane_burst": 2}'),
    ('d', '{"lane_order": "strict"}', null, '{"lane_order": "free"}'),
    ('e', '{"lane_order": "strict"}', 'PERMANENT', '{"lane_on_dead": "skip"}'),
    ('f', '{"breaker": {"sample": 1, "cooldown": 600}}', 'TRANSIENT', '{"breaker": null}')
) c (queue, settings, class, change);

select * from finish();
rollback;
