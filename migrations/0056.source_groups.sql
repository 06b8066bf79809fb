-- The consumer groups whose reading counts for the letters of all groups: see sql/brokers/groups.sql.
alter table rdq.source add column if not exists awaited_groups text[] collate "C";
