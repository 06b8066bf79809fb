-- Unlock access: lets a step alter rdq.access beside producers whose transactions always overlap.
--
-- Each call of a role that is not the owner reads that table, and its transaction keeps the lock. If one is always
-- open, the step could get the table only by stalling all calls until the longest has ended. So "rdq-runner migrate"
-- commits this file before such a step. The two installed functions that check a producer then read the table in a
-- subtransaction that they roll back, which releases the lock at once. That is slower, and lasts only until the upgrade
-- loads its functions.
--
-- A release before 0.5.0 lacks the statements that are replaced here, and stays as it is.

do $$
declare
  patterns constant text := 'array(select g.pattern from rdq._granted(caller, capability) g (pattern))';
  matching constant text :=
    $q$from rdq._granted(source.owner, 'producer') g (pattern) where tg_argv[0] collate "C" like g.pattern$q$;
  rolled_back constant text := 'begin %s; raise no_data_found; exception when no_data_found then null; end;';
  definition text;
begin
  for definition in
    select replace(installed, f.locking, f.unlocking)
    from (values
      (
        'rdq._queue_patterns(text)',
        format('return %s;', patterns),
        format('declare result text[]; begin %s return result; end;', format(rolled_back, 'result := ' || patterns))
      ), (
        'rdq.submit_row()',
        format('if not exists (select %s) then', matching),
        format('%s if not found then', format(rolled_back, 'perform ' || matching))
      )
    ) f (signature, locking, unlocking)
    cross join pg_get_functiondef(to_regprocedure(f.signature)) installed
    where strpos(installed, f.locking) > 0
  loop
    execute definition;
  end loop;
end
$$;
