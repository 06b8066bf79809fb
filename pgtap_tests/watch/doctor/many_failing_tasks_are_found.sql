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
select is(pg_temp.found(), 'warning q at least 10 tasks of handler h have failed with Slow, and wait for a retry', 'ten are a warning');
select pg_temp.write_waiting('q', 459, 'SMTPError', 'mail', lane => 'a', wait => '-1 second');
select alike(pg_temp.found(), '% 10 tasks of handler h %; warning q at least 459 tasks of handler mail have failed with SMTPError,%',
  'a large failure does not hide a small one, and due tasks count too');
select alike(min(d.advice), 'select * from rdq.causes where queue = ''q'';%', 'the advice shows why') from rdq.doctor() d where d.finding ~ 'retry';

select * from finish();
rollback;
