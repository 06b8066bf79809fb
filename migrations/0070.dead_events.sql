-- What has become of the "dead" event of a letter: see sql/engine/dead_event.sql.
create table if not exists rdq.dead_event (
  task_id uuid not null,
  queue text collate "C" not null,
  life integer not null,
  state text collate "C" not null,
  dead_at timestamptz,
  held_until timestamptz,
  key_hash bytea,
  primary key (task_id),
  check (state in ('HELD', 'DORMANT', 'SENT', 'UNKNOWN'))
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

-- "create index if not exists" would lock the table in every later installation too.
do $$
begin
  if to_regclass('rdq.dead_event_by_end') is null then
    create index dead_event_by_end on rdq.dead_event (queue, held_until) where state = 'HELD';
    create index dead_event_by_death on rdq.dead_event (queue, dead_at) where state = 'HELD';
    create index dead_event_by_key on rdq.dead_event (key_hash) where state = 'HELD' and key_hash is not null;
  end if;
end
$$;
