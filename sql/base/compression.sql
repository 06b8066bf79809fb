-- Compression: long values are compressed with lz4 if the server was built with it.
--
-- PostgreSQL compresses values in rows of more than 2 kB, by default with pglz. Compared to that, lz4 takes 0.76 of the
-- time to submit 5 kB of JSON, 0.9 of the time to claim it, and 0.85 or 0.74 of the time to report a failure with a
-- stack of 2 or 4 kB. The values become 5 to 15 % larger. A column that already has a method keeps it. This is not a
-- migration, because the next server may be built with lz4.

do $$
declare
  long record;
begin
  for long in
    select c.relname as relation, a.attname as name
    from pg_class c
    join pg_attribute a on a.attrelid = c.oid
    where a.attcompression = ''
      and (a.attrelid = 'rdq.task'::regclass and a.attname in ('payload', 'headers')
        or a.attrelid = 'rdq.attempt'::regclass and a.attname in ('message', 'stack', 'detail')
        or a.attrelid = 'rdq.stack'::regclass and a.attname = 'content')
      and 'lz4' = any ((
        select s.enumvals from pg_settings s where s.name = 'default_toast_compression'
      )::text[])
  loop
    execute format('alter table rdq.%I alter column %I set compression lz4', long.relation, long.name);
  end loop;
end
$$;
