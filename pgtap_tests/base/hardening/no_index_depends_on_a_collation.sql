-- An upgrade of the system's libraries can change how texts sort, and an index that was built before then hides rows.
begin;
select plan(2);

select is_empty(
  $$
    select i.indexrelid::regclass, o.of_column::regcollation
    from pg_index i
    join pg_class r on r.oid = i.indrelid and r.relnamespace = 'rdq'::regnamespace
    cross join unnest(i.indcollation) o (of_column)
    where o.of_column not in (0, '"C"'::regcollation)
  $$,
  'each index sorts texts byte by byte');
select set_eq(
  $$
    select concat_ws('.', r.relname, a.attname)
    from pg_attribute a
    join pg_class r on r.oid = a.attrelid and r.relnamespace = 'rdq'::regnamespace and r.relkind = 'r'
    where a.attcollation not in (0, '"C"'::regcollation) and a.attnum > 0
  $$,
  $$
    values
      ('run.actor'), ('run.reason'), ('run.state_reason'),
      ('archived.message'),
      ('stack.content'),
      ('attempt.message'), ('attempt.stack'), ('audit.actor'), ('audit.reason'), ('dead.message'), ('queue.pause_reason'),
      ('lane.pause_reason')
  $$,
  'and so does each column, but for what people write');

select * from finish();
rollback;
