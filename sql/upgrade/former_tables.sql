-- Former tables: drops the tables that early steps create, and whose rows adopt_runs.sql and adopt_incidents.sql have
-- moved. A step could not drop them, because all steps run before the functions that the adoption needs are loaded.
--
-- Each tick of 0.8.0 reads these tables. One that has waited for the drop reports a problem, once, and does its other
-- work. To spare it that, "rdq-runner migrate" sets rdq.keeps_former_tables while it loads the functions, and runs this
-- file afterwards.

do $$
declare
  former constant regclass[] := rdq._former_tables();
  has_rows boolean;
begin
  if former = '{}' or current_setting('rdq.keeps_former_tables', true) = 'on' then
    return;
  end if;
  execute 'lock table ' || array_to_string(former, ', ');
  -- The other six hold only details of these runs.
  if to_regclass('rdq.redrive_run') is not null then
    has_rows := exists (
      select from rdq.redrive_run union all select from rdq.purge_run union all select from rdq.incident
      union all select from rdq.told_cause union all select from rdq.recovery union all select from rdq.recoverable
      union all select from rdq.recovery_inbox
    );
  end if;
  if has_rows then
    raise object_not_in_prerequisite_state using
      message = 'a client of a release before 0.5.0 has begun a run or a recovery during the upgrade',
      hint = 'Stop it, and run: rdq-runner migrate --reload';
  end if;
  execute 'drop table ' || array_to_string(former, ', ');
end
$$;
