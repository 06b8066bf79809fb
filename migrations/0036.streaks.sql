-- The failures in a row of a runner: see sql/engine/streak.sql.
create table if not exists rdq.streak (
  queue text collate "C" not null,
  runner text collate "C" not null,
  at timestamptz not null,
  failures integer not null,
  pause interval,
  primary key (queue, runner, at)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

-- Every claim looks into it, so its index gets a root page: see 0011.
insert into rdq.streak (queue, runner, at, failures) values ('', '', 'infinity', 0);
delete from rdq.streak where queue = '';
