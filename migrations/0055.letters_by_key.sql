-- The dead letters of a dedupe key: see _letters_of_key().
create index if not exists archived_to_withdraw on rdq.archived (hashtextextended(queue, 0), task_id)
  where coalesce(blocks or reason <> 'CANCELLED', false);
create index if not exists dead_to_withdraw on rdq.dead (hashtextextended(queue, 0), task_id)
  where coalesce(blocks or reason <> 'CANCELLED', false);
create index if not exists task_by_key on rdq.task (hashtextextended(dedupe_key, 0), queue, id) where dedupe_key <> '';
