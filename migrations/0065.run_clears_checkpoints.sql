-- A redrive can clear the checkpoint of each letter that it sends.
-- Corrects 14a2dd8885da13bb424b5cf02e5bbc165ae059e6d7e9556eb36f1d45129f5a77.
alter table rdq.run add column if not exists clear_checkpoint boolean;

-- A call that waits for this step has built its row without the column. Let the released _store_run() read it as
-- today's does, in sql/actions/run.sql.
do $$
begin
  if to_regprocedure('rdq._store_run(rdq.run)') is not null then
    execute replace(
      pg_get_functiondef('rdq._store_run(rdq.run)'::regprocedure), 'select run.*', 'select * from unnest(array[run])'
    );
  end if;
end
$$;
