-- The setting dedupe_while: see sql/engine/join.sql. It may be null, because earlier releases write null for a setting that
-- they do not know.
alter table rdq.queue add column if not exists dedupe_while text collate "C" default 'live' check (dedupe_while in ('live', 'waiting'));
