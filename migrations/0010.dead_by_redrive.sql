-- Finds the tasks that died again after a bulk redrive. Other dead letters have no entry, so a first death writes no more.
create index if not exists dead_by_redrive on rdq.dead (redrive_id, dead_at, task_id) where redrive_id is not null;
