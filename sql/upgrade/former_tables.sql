-- Former tables: drops the tables that early steps create, and whose rows adopt_runs.sql and adopt_incidents.sql have
-- moved. A step could not drop them, because all steps run before the functions that the adoption needs are loaded.
--
-- Each tick of 0.8.0 reads these tables, and gives up on a lock after two seconds. So this file comes last, and ticks
-- wait only for the commit.

do $$
declare
  has_rows boolean := false;
begin
  -- Once they are gone, an application may take a name such as "incident", but hardly these.
  if coalesce(to_regclass('rdq.redrive_run'), to_regclass('rdq.redrive_round'), to_regclass('rdq.told_cause')) is null
  then
    return;
  end if;

  -- A tick reads rdq.upkeep_fault before anything else. So once we have that table, none is about to read the others.
  -- The timeout is below that of a tick, and below the default of deadlock_timeout.
  perform set_config('lock_timeout', '800ms', true);
  lock table rdq.upkeep_fault in access exclusive mode;
  perform set_config('lock_timeout', '100ms', true);

  -- The other six hold only details of these runs.
  if to_regclass('rdq.redrive_run') is not null then
    lock table rdq.redrive_run, rdq.purge_run, rdq.incident, rdq.told_cause, rdq.recovery, rdq.recoverable,
      rdq.recovery_inbox;
    has_rows := exists (
      select from rdq.redrive_run union all select from rdq.purge_run union all select from rdq.incident
      union all select from rdq.told_cause union all select from rdq.recovery union all select from rdq.recoverable
      union all select from rdq.recovery_inbox
    );
  end if;
  if has_rows then
    raise object_not_in_prerequisite_state using
      message = 'a client of a release before 0.5.0 has begun a run or a recovery during the upgrade',
      hint = 'Stop it, and upgrade again.';
  end if;

  drop table if exists
    rdq.redrive_run, rdq.redrive_passed, rdq.redrive_round, rdq.redrive_repeat, rdq.fail_fast, rdq.purge_run,
    rdq.selection, rdq.selected, rdq.incident, rdq.told_cause, rdq.recovery, rdq.recoverable, rdq.recovery_inbox;
exception when lock_not_available then
  raise lock_not_available using
    message = 'rdq.upkeep_fault was in use',
    hint = 'Another session has kept a lock on it. Try again when its transaction has ended.',
    table = 'upkeep_fault';
end
$$;
