-- Settings of a queue that have no column in rdq.queue: see sql/engine/settings.sql.
create table if not exists rdq.queue_setting (
  queue text collate "C" not null,
  setting text collate "C" not null,
  value jsonb not null,
  primary key (queue, setting)
);
