-- The periodic work that has failed or was slow: see sql/upkeep/faults.sql.
create table if not exists rdq.upkeep_fault (
  part text collate "C" not null,
  subject text collate "C" not null,
  at timestamptz not null,
  took interval not null,
  code text collate "C" not null,
  message text collate "C" not null,
  may_log boolean not null,
  primary key (part, subject, at)
);
