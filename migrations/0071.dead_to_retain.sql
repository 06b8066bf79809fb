-- The dead letters that retention may delete: see sql/upkeep/retention.sql.
create index if not exists dead_to_retain on rdq.dead (queue, dead_at) where not coalesce(blocks, false);
