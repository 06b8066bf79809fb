begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/retrying.psql
select plan(4);

create function pg_temp.found() returns text
language sql
return (
  select coalesce(string_agg(concat_ws(' ', d.severity, d.subject, d.finding), '; '), '') from rdq.doctor() d where d.finding ~ 'retry'
);

select pg_temp.write_waiting('q', 1500, null, wait => '1 day'), pg_temp.write_waiting('q', 9, 'Slow');
select is(pg_temp.found(), '', 'a few retries are normal, and so are scheduled tasks');
select pg_temp.write_waiting('q', 1, 'Slow', lane => 'a');
select alike(pg_temp.found(), 'info q at least 10 tasks %', 'ten are worth a word');
select pg_temp.write_waiting('q', 459, 'SMTPError', lane => 'a', wait => '-1 second');
select is(pg_temp.found(), 'warning q at least 469 tasks have failed and wait for a retry; the most frequent error is SMTPError',
  'hundreds are a warning, also if they are due');
select alike(d.advice, 'rdq-runner retries --queue q  # %', 'the advice shows why') from rdq.doctor() d where d.finding ~ 'retry';

select * from finish();
rollback;
