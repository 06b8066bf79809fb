-- strangers counts the letters that matched no trip while one was open: see sql/brokers/halt.sql. findings are the intake's
-- warnings about the broker, for dry runs.
alter table rdq.source
  add column if not exists strangers bigint not null default 0,
  add column if not exists findings text[] collate "C";
